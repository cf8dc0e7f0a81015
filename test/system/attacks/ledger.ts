/**
 * Finding 3: anonymous clients can spend each other's tokens. Finding 6: an attacker replays a
 * client's signed request before the original arrives, and receives the reply.
 */
import type { MessageInitShape } from "@bufbuild/protobuf"
import { StateMachine } from "quorate"
import { ledger } from "../../../apps/pbft/ledger.ts"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { type Balance, Ledger } from "../../../gen/pbft/v1/applications_pb.ts"
import { Pbft as PbftService } from "../../../gen/pbft/v1/pbft_pb.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { AttackedGroup, LONG_TIMEOUT, printAndExit } from "./attackedGroup.ts"
import { delayTransport, holdMessages, thief, victim } from "./eavesdropper.ts"

const bank = StateMachine.client(Ledger, Pbft, LONG_TIMEOUT)

const formatResult = (result: Balance | string): string =>
  typeof result === "string" ? result : `${result.tokens} tokens`

const group = await AttackedGroup.make(pbft(ledger), "byzantine")
await group.startAll()

const { open, transfer } = Ledger.method
/** Submits a call from a client that has no key, like curl. */
const submitAsStranger = <Method extends typeof open | typeof transfer>(
  method: Method,
  request: MessageInitShape<Method["input"]>
): Promise<string> =>
  group
    .stranger(PbftService, 2)
    .submit(StateMachine.encodeCall(method, request), LONG_TIMEOUT)
    .then((result) => formatResult(StateMachine.decodeResult(method, result)))
    .catch(({ message }: Error) => message)
const strangers = {
  ann: await submitAsStranger(open, { name: "ann" }),
  bob: await submitAsStranger(open, { name: "bob" }),
  "ann pays bob": await submitAsStranger(transfer, { from: "ann", to: "bob", tokens: 90 })
}

const pays = bank.transfer({ from: "victim", to: "shop", tokens: 30 })
const opens = group.client(Pbft.layer, victim)
await Promise.all(["victim", "shop"].map((name) => opens(bank.open({ name }))))

const addresses = group.config.nodes.map(({ address }) => address)
const calls = group.client(Pbft.layer, victim, delayTransport(addresses))
// Establish the victim's links without opening a session with the group.
await calls(Pbft.use((pbft) => pbft.status(1, {}, LONG_TIMEOUT)))
const { called, release } = holdMessages()
const first = calls(pays)
await called
const steals = group.client(Pbft.layer, thief)
const repeated = { thief: formatResult(await steals(pays)) }
release()
Object.assign(repeated, {
  victim: formatResult(await first),
  balance: formatResult(await opens(bank.getBalance({ name: "victim" })))
})

printAndExit({ strangers, repeated })
