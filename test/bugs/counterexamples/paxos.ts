import { put } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../../apps/paxos/kv/replicatedStore.ts"
import { EagerStore } from "../../support/protocols/eagerStore.ts"
import { findViolation } from "../../support/stepped/paxosFailover.ts"
import { makeModelCheck } from "./makeModelCheck.ts"
import { trySeeds } from "./runScript.ts"

const calls = { submit: ["a", "b"].map((value) => encodeCommand(put("k", value))) }

/** Nodes 1 and 2 each receive one call and start one ballot. */
export const checkTwoLeaders = makeModelCheck(EagerStore, {
  nodes: 3,
  calls,
  recipients: (call) => [call + 1],
  timers: [1, 1, 0],
  // The search is too large to finish. This bound exceeds the states that the bug needs.
  statesMax: 100_000
})

/** Nodes restart, miss messages and lose their leader. */
export const failOver = () => trySeeds(50, findViolation)
