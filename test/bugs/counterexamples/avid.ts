import * as Context from "effect/Context"
import { AvidNode } from "../../../apps/blocks/avid.ts"
import { InconsistentDealer } from "../../../apps/blocks/faultyDealers.ts"
import { simulate, toSimulateOptions } from "../../../src/testing/internal.ts"

const SEEDS_MAX = 10

/** The dealer commits to fragments whose subsets decode to different values. */
export const dealInconsistently = (): string | undefined => {
  const options = toSimulateOptions(
    AvidNode,
    {
      nodes: 4,
      byzantine: { nodes: [1], faultyProtocol: InconsistentDealer },
      allowBlocking: true,
      faults: "none",
      calls: { disperse: [{ data: new TextEncoder().encode("a value") }] }
    },
    Context.empty()
  )
  for (let seed = 1; seed <= SEEDS_MAX; seed++) {
    const { failure } = simulate({ ...options, seed })
    if (failure !== undefined) return failure
  }
  return undefined
}
