/** What the key-value store answers, as text. */
import { Application } from "quorate"
import type { CommandInit } from "../../../apps/paxos/kv/commands.ts"
import { requestOf } from "../../../apps/paxos/kv/replicatedStore.ts"
import { store } from "../../../apps/paxos/kv/store.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_pb.ts"
import { type Result, Result_Outcome } from "../../../gen/paxos/v1/store_pb.ts"
import { type AttackedGroup, PATIENT } from "./attackedGroup.ts"

/** The value that a command has found. `done`: none. */
export const textOf = (result: Result | string): string => {
  if (typeof result === "string") return result
  if (result.outcome !== Result_Outcome.DONE) return result.denied
  return Buffer.from(result.answers[0]?.items[0]?.value ?? "").toString() || "done"
}

/** A command of a client without a key, such as curl, to one node. */
export const asked = (group: AttackedGroup, id: number, command: CommandInit): Promise<string> =>
  group
    .stranger(Paxos, id)
    .submit(requestOf(command), PATIENT)
    .then((result) => textOf(Application.resultOf(store, result)))
    .catch(({ message }: Error) => message)
