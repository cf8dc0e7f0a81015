/**
 * Members may relay calls from standard clients, so a Byzantine member replays a client's signed
 * request as if it were relaying the call, in order to receive the reply. The attacker is node 1,
 * the first primary.
 */
import { StateMachine } from "quorate"
import { ledger } from "../../../apps/pbft/ledger.ts"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { Ledger } from "../../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { LinkPool } from "../../../src/link/linkPool.ts"
import { AttackedGroup, LONG_TIMEOUT, printAndExit } from "./attackedGroup.ts"
import { holdMessages, thief, victim } from "./eavesdropper.ts"

const bank = StateMachine.client(Ledger, Pbft, LONG_TIMEOUT)
const opens = bank.open({ name: "victim" })

/** Every client in this attack claims the victim's key in its hello. */
const clientKey = Buffer.from(victim.publicKey, "hex")
const { openPersistentChannel } = LinkPool.prototype
LinkPool.prototype.openPersistentChannel = function (target, port) {
  const hello: typeof port.hello = (theirs) => {
    const own = port.hello(theirs)
    return own.node === 0 ? { ...own, clientKey } : own
  }
  return openPersistentChannel.call(this, target, { ...port, hello })
}

const group = await AttackedGroup.make(pbft(ledger), "byzantine", thief)
// Node 1 proposes nothing, so the other nodes elect a new primary and calls take about a second.
await Promise.all([2, 3, 4].map((id) => group.start(id)))
const calls = group.client(Pbft.layer, victim)
await calls(Pbft.use((pbft) => pbft.status(2, {}, LONG_TIMEOUT)))
const { called } = holdMessages()
const first = calls(opens)
await called
const taken = await group.client(Pbft.layer, thief)(opens)
const answer = await first

const formatResult = (result: typeof taken) =>
  typeof result === "string" ? result : `${result.tokens} tokens`
printAndExit({ member: formatResult(taken), victim: formatResult(answer) })
