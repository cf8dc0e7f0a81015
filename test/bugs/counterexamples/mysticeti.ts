/** Scripted schedules for Mysticeti. Nodes 2, 3, 4 and 1 lead rounds 1, 2, 3 and 4. */
import { Effect } from "effect"
import { add, counter } from "../../../examples/mysticeti/counter.ts"
import { mysticeti } from "../../../examples/mysticeti/mysticeti.ts"
import { toPrograms } from "../../../src/testing/internal.ts"
import type { Suite } from "../bug.ts"
import { afterStartup, type Hold, runScenario } from "./heldMessages.ts"

/** Returns a client that makes `calls` calls. */
const makeClient = (calls: number) =>
  toPrograms(mysticeti(counter), [
    Effect.forEach(new Array<number>(calls).fill(1), add, { concurrency: calls }).pipe(afterStartup)
  ])

/** Node 4 times out on the leader of round 2, whose block then has just three supporters. */
const hideLeaderFromNode4: Hold = (from, to, { index: round }) =>
  to === 4 && round >= (from === 3 ? 2 : 3) ? 700 : 0

/**
 * Every block of round 4 certifies round 2, except that of its leader, node 1. Only node 3 sees all
 * three certificates, so the others need an anchor.
 */
export const hideThirdCertificate = (suite: Suite) =>
  runScenario(suite, {
    programs: makeClient(8),
    hold: (from, to, message) => {
      if (from === 3 && message.index >= (to === 1 ? 3 : 4)) return 5_000
      return to === 1 && message.index >= 4 ? 1_300 : hideLeaderFromNode4(from, to, message)
    }
  })
