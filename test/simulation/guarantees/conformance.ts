/**
 * Defines the conformance suite, which tests the protocol guarantees over every transport. A
 * scenario describes a group, its calls and its faults. Each case pairs a guarantee with a scenario
 * and with coverage counters that show whether a run exercised the guarantee. The simulator's
 * invariant checkers validate every run.
 */

import { Bracha } from "../../../apps/reliable-broadcast/bracha.ts"
import { CounterNode } from "../../../examples/counter/counter.ts"
import type { Prng } from "../../../src/base/prng.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { encodeCalls } from "../../../src/testing/internal.ts"
import type { ConnectionFaults, StreamFaults } from "../../../tools/lib/faultProxy.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import {
  type CheckedRun,
  type Coverage,
  runCheckedGroup
} from "../../support/sockets/checkedRun.ts"
import type { NetworkKind } from "../../support/sockets/socketGroup.ts"
import { runSimulated, type Scenario } from "./simulatedRun.ts"

export type ScenarioName = "cuts" | "lanes" | "stuck" | "throws" | "bits"
export type Run = CheckedRun
export interface TransportCase {
  readonly name: string
  /** The seed count. Seeds beyond `least` run only while a guarantee has not been exercised. */
  readonly seeds: { readonly least: number; readonly most: number }
  readonly run: (scenario: Scenario, seed: number) => Promise<Run>
}

const CALLS = 120
const texts = Array.from({ length: CALLS }, (_, i) => ({ text: `text ${i}` }))
const amounts = Array.from({ length: CALLS }, (_, i) => ({ amount: i + 1 }))

/** Generates random faults for one direction of a connection. */
const bad = (random: Prng): StreamFaults => ({
  ...(random.chance(300) && { delayMs: random.below(5) }),
  ...(random.chance(200) && { bytesPerMs: 20 + random.below(500) }),
  ...(random.chance(300) && { resetAfter: random.below(20_000) }),
  ...(random.chance(60) && { swallowAfter: random.below(20_000) })
})
/** Flips a bit early in each direction, where it hits a hello, a handshake or a call. */
const flipped = (random: Prng): ConnectionFaults => ({
  up: { flipAt: random.below(1_500) },
  down: { flipAt: random.below(1_500) }
})
const both = (random: Prng): ConnectionFaults => ({ up: bad(random), down: bad(random) })

/** Makes the `broadcast` handler throw for every tenth text. */
const throwing = (spec: ProtocolSpec): ProtocolSpec => ({
  ...spec,
  methods: spec.methods.map((method) => {
    const { handler } = method
    if (method.name !== "broadcast" || typeof handler !== "function") return method
    return {
      ...method,
      handler: (it: any) => {
        if (it.message.text.endsWith("7")) throw new Error("as planned")
        return handler(it)
      }
    }
  })
})

const RB = {
  protocol: Bracha,
  nodes: 4,
  model: "byzantine",
  guarantees: { totality: true, quorums: true }
} as const
const broadcasts = encodeCalls(Bracha.spec, { broadcast: texts })

export const SCENARIOS: { readonly [Name in ScenarioName]: Scenario } = {
  cuts: {
    ...RB,
    choices: broadcasts,
    faults: {
      // Delay requests to node 1, so that they arrive after the other nodes' votes.
      draw: (random, { from, to }) =>
        from === "client" && to === "1" ? { up: { delayMs: 30 } } : both(random),
      disturbMs: 40,
      killMs: 400
    }
  },
  lanes: {
    protocol: CounterNode,
    nodes: 3,
    model: "crash",
    guarantees: { totality: false, quorums: false },
    choices: encodeCalls(CounterNode.spec, { add: amounts }),
    faults: { draw: both, disturbMs: 100, killMs: 1_500 }
  },
  stuck: { ...RB, choices: broadcasts, faults: { stuck: 4 } },
  throws: {
    ...RB,
    choices: broadcasts,
    faults: { cancels: 150, throws: { node: 3, wrapProtocol: throwing } }
  },
  bits: {
    ...RB,
    choices: broadcasts,
    garbled: [4],
    faults: {
      draw: (random, { from, to }) =>
        from === "4" || (to === "4" && from !== "client") ? flipped(random) : {}
    }
  }
}

export interface GuaranteeCase {
  readonly title: string
  readonly scenario: ScenarioName
  /** Returns counters that are all positive if the run exercised the guarantee. */
  readonly getCounters: (seen: Coverage) => ReadonlyArray<number>
}

export const GUARANTEE_CASES: ReadonlyArray<GuaranteeCase> = [
  {
    title: "P1: delivers a message to its handler once despite retransmissions",
    scenario: "cuts",
    getCounters: ({ rewinds, reconnects }) => [rewinds, reconnects]
  },
  {
    title: "P2: attributes corrupted messages only to their sender",
    scenario: "bits",
    getCounters: ({ answered, refused }) => [answered, refused]
  },
  {
    title: "P3: counts votes that arrive before their call",
    scenario: "cuts",
    getCounters: ({ early }) => [early]
  },
  {
    title: "P4: never sends conflicting values, even after a restart",
    scenario: "cuts",
    getCounters: ({ boots, records }) => [boots - 4, records]
  },
  {
    title: "P5: delivers messages to every node after links reconnect",
    scenario: "cuts",
    getCounters: ({ reconnects, answered }) => [reconnects - 10, answered]
  },
  {
    title: "P6: delivers messages in FIFO order across reconnections",
    scenario: "cuts",
    getCounters: ({ rewinds }) => [rewinds - 12]
  },
  {
    title: "P6: delivers messages in FIFO order in protocol lanes",
    scenario: "lanes",
    getCounters: ({ rewinds }) => [rewinds - 6]
  },
  {
    title: "P7: executes a call at most once despite retries and crashes",
    scenario: "lanes",
    getCounters: ({ answered, boots }) => [answered, boots - 3]
  },
  {
    title: "P8: keeps every table within its limit",
    scenario: "cuts",
    getCounters: ({ sizeChecks }) => [sizeChecks]
  },
  {
    title: "P10: leaks no client state when calls are interrupted",
    scenario: "throws",
    getCounters: ({ canceled }) => [canceled]
  },
  {
    title: "P11: persists every message before sending it",
    scenario: "lanes",
    getCounters: ({ records, answered }) => [records, answered]
  },
  {
    title: "P12: fails only one call on one node when a handler throws",
    scenario: "throws",
    getCounters: ({ dropped, answered }) => [dropped["handler_threw"] ?? 0, answered]
  },
  {
    title: "P14: does not let an unresponsive member delay the other members",
    scenario: "stuck",
    getCounters: ({ answered }) => [answered]
  },
  {
    title: "P15: confines bit flips to the affected link",
    scenario: "bits",
    getCounters: ({ refused, answered }) => [refused, answered]
  }
]

const simulated: TransportCase = {
  name: "the simulator",
  seeds: { least: scaleSeeds(2), most: scaleSeeds(2) },
  run: (scenario, seed) => Promise.resolve(runSimulated(scenario, seed))
}

/**
 * Flips bits only after the handshake, because a client accepts an unauthenticated rejection during
 * the handshake in order to report a wrong group file immediately. The range is wide so that some
 * connections survive long enough to retransmit everything that a node missed. Otherwise, no run
 * would finish.
 */
const flippedLater: typeof flipped = (random) => ({
  up: { flipAt: 1_500 + random.below(30_000) },
  down: { flipAt: 1_500 + random.below(30_000) }
})

/**
 * Runs a scenario over encrypted links. Bit flips then apply to every link, because a corrupted
 * frame cannot be mistaken for a member's message.
 */
const withEncryption = (scenario: Scenario): Scenario =>
  scenario.garbled === undefined
    ? { ...scenario, security: "encrypted" }
    : { ...scenario, security: "encrypted", garbled: [], faults: { draw: flippedLater } }

const real = (
  name: string,
  network: NetworkKind,
  change = (scenario: Scenario): Scenario => scenario
): TransportCase => ({
  name,
  seeds: { least: 1, most: 8 },
  run: (scenario, seed) => runCheckedGroup({ ...change(scenario), network, seed })
})

export const TRANSPORTS: ReadonlyArray<TransportCase> = [
  simulated,
  real("HTTP/2 links on real sockets", "http2"),
  real("TCP links on real sockets", "tcp"),
  real("encrypted links on real sockets", "http2", withEncryption),
  real("unary calls between members on real sockets", "unary")
]
