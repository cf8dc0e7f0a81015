/** Default simulations, into whose copy of the framework framework.test.ts injects bugs. */
import * as Context from "effect/Context"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Approval } from "../../examples/approval/approval.ts"
import { ledgersAgree, options } from "../../examples/approval/stubs.ts"
import { checkRun, type Property, toSimulateOptions } from "../../src/testing/internal.ts"

const approval = toSimulateOptions(Approval, options, Context.empty())
const members = toSimulateOptions(
  ReplicatedStore,
  { nodes: 3, epochs: 3, calls: { submit: [encodeCommand(put("k", "v"))] } },
  Context.empty()
)

/** Each runs once, and returns the violation that it finds. */
export const SIMULATIONS = {
  approval: (seed: number) => checkRun({ ...approval, seed }, ledgersAgree as Property).reason,
  members: (seed: number) => checkRun({ ...members, seed }, undefined).reason
}
