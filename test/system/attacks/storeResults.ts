/** Formats the key-value store's results as strings. */
import { StateMachine } from "quorate"
import type { CommandInit } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_pb.ts"
import { type Result, Result_Outcome, Store } from "../../../gen/paxos/v1/store_pb.ts"
import { type AttackedGroup, LONG_TIMEOUT } from "./attackedGroup.ts"

/** Returns the value that a command read, "done" if there is none, or the error message. */
export const formatResult = (result: Result | string): string => {
  if (typeof result === "string") return result
  if (result.outcome !== Result_Outcome.OK) return result.denied
  return Buffer.from(result.responses[0]?.items[0]?.value ?? "").toString() || "done"
}

/** Submits a command to one node from a client that has no key, like curl. */
export const submitAnonymously = (
  group: AttackedGroup,
  id: number,
  command: CommandInit
): Promise<string> =>
  group
    .stranger(Paxos, id)
    .submit(encodeCommand(command), LONG_TIMEOUT)
    .then((result) => formatResult(StateMachine.decodeResult(Store.method.execute, result)))
    .catch(({ message }: Error) => message)
