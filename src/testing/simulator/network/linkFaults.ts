/**
 * Generates random link properties, limits and faults for the simulator's `links` network, which
 * runs the production link layer over simulated byte streams.
 */
import { unreachable } from "../../../base/assert.ts"
import { LIMITS, type Limits } from "../../../base/limits.ts"
import type { Prng } from "../../../base/prng.ts"
import type { SecurityLevel } from "../../../wire/linkHello.ts"
import { type Endpoint, formatEndpoint, formatPair } from "./endpoints.ts"

export interface LinkPlan {
  readonly security: SecurityLevel
  /** The rate at which a socket accepts bytes. */
  readonly bytesPerMs: number
  /** Whether a second group floods the same links. See noisyNeighbor.ts. */
  readonly noise: boolean
}

export const drawLinkPlan = (random: Prng): LinkPlan => ({
  security: random.pick(["plaintext", "encrypted"] as const),
  bytesPerMs: random.pick([100_000, 100_000, 2000, 300]),
  noise: random.chance(250)
})

/** Draws link limits that are small enough to be reached in a run of a few seconds. */
export const drawLinkLimits = (random: Prng, limits: Limits): Partial<Limits> => {
  const { bodyBytesMax, creditBytes, batchBytesTarget } = limits
  const fragmentBytes = random.pick([24, 64, limits.fragmentBytes])
  const creditBytesMin = Math.max(
    4 * (batchBytesTarget + fragmentBytes),
    Math.ceil((4 * (bodyBytesMax + 1024)) / 3)
  )
  const keepAliveMs = 100 + random.below(600)
  const drawn = {
    keepAliveMs,
    unaryKeepAliveMs: keepAliveMs,
    silenceMsMax: 2 * keepAliveMs + 800 + random.below(1000),
    helloTimeoutMs: 1500 + random.below(2000),
    linkRenewMs: random.chance(400) ? 400 + random.below(4000) : LIMITS.linkRenewMs,
    linkBytesMax: random.chance(300) ? 2000 + random.below(60_000) : LIMITS.linkBytesMax,
    fragmentBytes,
    creditBytes: random.chance(500) ? creditBytes : creditBytesMin,
    backlogBytesMax: random.pick([1, 1000, LIMITS.backlogBytesMax]),
    redialRejectedMsMax: 3000
  }
  return { ...drawn, linkAgeMsMax: drawn.linkRenewMs + 2_000 }
}

/** Faults that occur only when the simulator runs the production link layer. */
export type LinkFault =
  /** The proxy in front of a node stops accepting streams, and later closes the existing ones. */
  | { readonly kind: "drain"; readonly node: Endpoint; readonly endsMs: number }
  /** The bandwidth between two endpoints is throttled. */
  | {
      readonly kind: "slow"
      readonly between: readonly [Endpoint, Endpoint]
      readonly bytesPerMs: number
      readonly forMs: number
    }
  /** A process is paused, so its incoming packets queue up and its timers fire late. */
  | { readonly kind: "suspend"; readonly node: Endpoint; readonly forMs: number }
  /** An on-path attacker drops and replays packets, which breaks an encrypted link at once. */
  | {
      readonly kind: "tamper"
      readonly between: readonly [Endpoint, Endpoint]
      readonly forMs: number
    }

export const drawLinkFault = (
  random: Prng,
  nodes: ReadonlyArray<Endpoint>,
  clients: ReadonlyArray<Endpoint>
): LinkFault => {
  const node = random.pick(nodes)
  const other = random.pick([...nodes, ...clients].filter((end) => end !== node))
  const between = [node, other] as const
  const forMs = 50 + random.below(1000)
  const roll = random.below(5)
  if (roll === 0) return { kind: "drain", node, endsMs: random.below(2000) }
  if (roll === 1) return { kind: "slow", between, bytesPerMs: 1 + random.below(40), forMs }
  if (roll === 2) return { kind: "suspend", node, forMs: random.below(4000) }
  return { kind: "tamper", between, forMs }
}

export const formatLinkFault = (fault: LinkFault): string => {
  switch (fault.kind) {
    case "drain":
      return `the proxy in front of ${formatEndpoint(fault.node)} drained its connections`
    case "slow":
      return (
        `the link between ${formatPair(fault.between)} ` +
        `was throttled to ${fault.bytesPerMs} bytes/ms for ${fault.forMs} ms`
      )
    case "suspend":
      return `${formatEndpoint(fault.node)} was paused for ${fault.forMs} ms`
    case "tamper":
      return (
        `an attacker tampered with the link between ${formatPair(fault.between)} ` +
        `for ${fault.forMs} ms`
      )
    default:
      return unreachable(fault)
  }
}
