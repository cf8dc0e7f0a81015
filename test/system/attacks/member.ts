/**
 * A faulty member may bring the calls of plain clients. So it repeats what a client has signed, as
 * if it brought the call of that client, and takes the answer. Node 1 does, and leads its group.
 */
import { makeClient } from "../../../apps/pbft/client.ts"
import { ledger } from "../../../apps/pbft/ledger.ts"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { LinkPool } from "../../../src/link/linkPool.ts"
import { AttackedGroup, LONG_TIMEOUT, printAndExit } from "./attackedGroup.ts"
import { holdMessages, thief, victim } from "./eavesdropper.ts"

const bank = makeClient(ledger, LONG_TIMEOUT)
const opens = bank.submit({ operation: { case: "open", value: "victim" } })

/** All clients here show the victim's key. */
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
// Node 1 proposes nothing. So the others elect another primary, and calls take a second.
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
