/**
 * A message with `sendBeforeSync` must not overtake a replacement that is not yet durable.
 *
 * 1. Node 1 logs a backlog of proposals, followed by status 1. Flow control lets one proposal
 *    through at a time, so the status is durable but unsent.
 * 2. Node 1's disk stalls.
 * 3. Node 1 sends another proposal, and replaces status 1 with status 2.
 *
 * If node 1 kept sending proposals during the stall, the last proposal would overtake status 1,
 * which a crash could still restore. Random faults rarely produce this schedule.
 */
import { describe, expect, it } from "vitest"
import {
  type ReplicaDecorator,
  type ScriptContext,
  simulate
} from "../../../src/testing/internal.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import { jsonCodec, makeProtocol } from "../../support/stepped/jsonProtocol.ts"
import { wrapStep } from "../mutations.ts"

const BACKLOG = 16
const BACKLOG_AT_MS = 1_000
const STALL_FROM_MS = 1_500
const REPLACE_AT_MS = 1_600
const STALL_UNTIL_MS = 25_000
/** This also sets the flow-control window, which one padded proposal fills. */
const BODY_BYTES_MAX = 1_024
const padding = "x".repeat(BODY_BYTES_MAX - 64)

const spec = makeProtocol(
  "replacing",
  {
    unused: ["multiparty", () => []],
    propose: [
      "phase",
      { lane: "slots", index: ({ slot }) => slot, sendBeforeSync: true, each: () => [] }
    ],
    status: [
      "phase",
      { lane: "statuses", index: () => 1, round: ({ round }) => round, each: () => [] }
    ]
  },
  {
    lanes: { slots: { window: BACKLOG + 1 }, statuses: { rounds: "latest" } },
    onStart: ({ self, setTimer }) =>
      self === 1 ? [setTimer("backlog", BACKLOG_AT_MS), setTimer("replace", REPLACE_AT_MS)] : [],
    timers: {
      backlog: ({ forward }) => [
        ...Array.from({ length: BACKLOG }, (_, i) => forward.propose({ slot: i + 1, padding })),
        forward.status({ round: 1 })
      ],
      replace: ({ forward }) => [
        forward.propose({ slot: BACKLOG + 1 }),
        forward.status({ round: 2 })
      ]
    }
  }
)

/** Returns the run's failure, and the time at which each phase message reached node 2. */
const runScenario = (seed: number, mutate?: ReplicaDecorator["engine"]) => {
  const arrivalsMs = new Map<string, number>()
  let time: ScriptContext["world"]["time"]
  const recordArrivals = wrapStep((step) => (input) => {
    if (input.kind === "message" && input.message.kind === "phase") {
      const { method, index, round } = input.message
      const isStatus = method === getMethodId("replacing/status")
      arrivalsMs.set(isStatus ? `status ${round}` : `proposal ${index}`, time.nowMs)
    }
    return step(input)
  })
  const { failure } = simulate({
    spec,
    seed,
    nodes: 3,
    model: "crash",
    byzantine: 0,
    faults: "none",
    crash: false,
    guarantees: { totality: false, quorums: false },
    choices: [{ method: spec.methods[0]!, body: jsonCodec.encode({}) }],
    clients: 0,
    limits: { bodyBytesMax: BODY_BYTES_MAX },
    windows: { slots: BACKLOG + 1 },
    decorate: {
      engine: (engine, node) =>
        node === 2 ? recordArrivals(engine, node) : (mutate?.(engine, node) ?? engine)
    },
    scriptMs: STALL_UNTIL_MS,
    script: ({ world, nodes: [sender] }) => {
      time = world.time
      time.at(STALL_FROM_MS, () => sender!.stallDisk(STALL_UNTIL_MS - STALL_FROM_MS))
    }
  })
  return { failure, arrivalsMs }
}

describe.each([1, 2, 3])("a message with sendBeforeSync (seed %d)", (seed) => {
  it("waits until the replacement of a skipped message is durable", () => {
    const { failure, arrivalsMs } = runScenario(seed)
    expect(failure).toBeUndefined()
    expect([...arrivalsMs.keys()].slice(BACKLOG)).toEqual([`proposal ${BACKLOG + 1}`, "status 2"])
    expect(arrivalsMs.get(`proposal ${BACKLOG + 1}`)).toBeGreaterThanOrEqual(STALL_UNTIL_MS)
  })

  it("violates FIFO order in a mutant that does not report replacements", () => {
    const { failure } = runScenario(
      seed,
      wrapStep(
        (step) => (input) =>
          step(input).map((it) => (it.kind === "store" ? { kind: "store", record: it.record } : it))
      )
    )
    expect(failure).toContain(`message ${BACKLOG + 2} from node 1 before message ${BACKLOG + 1}`)
  })
})
