import { describe, expect, it } from "vitest"
import { jsonCodec, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

/** Builds a group that votes in `lane`. Only "slots" belongs to the state machine. */
const makeGroup = (members: number, lane = "slots") => {
  const spec = makeProtocol(
    "gaps",
    {
      post: ["multiparty", ({ message, forward }) => forward.vote(message)],
      vote: [
        "phase",
        {
          lane,
          index: (m) => m.slot,
          agreed: ({ votes: { value }, apply, report }) => {
            if (value.text === "report") return report("agreed", `agreed at ${value.slot}`)
            return value.text === "twice" ? [apply(value), apply(value)] : apply(value)
          }
        }
      ]
    },
    {
      lanes: { notes: { window: 4 }, slots: { window: 4 } },
      stateMachine: { command: jsonCodec, lane: "slots", initial: () => 0, apply: () => undefined }
    }
  )
  const nodes = new SteppedGroup(spec, members, "crash", { windowCalls: 128 })
  let calls = 0
  const post = (slot: number, text = "", node = 1) =>
    nodes.call(node, "post", { slot, text }, { index: ++calls })
  const decided = (node = 1) => nodes.decided(node).map(({ index }) => index)
  return { nodes, post, decided }
}

describe("a lane whose indexes end out of order", () => {
  it("advances its low watermark up to the first gap", () => {
    const { nodes, post, decided } = makeGroup(1)
    for (const slot of [3, 2, 4, 5]) post(slot)
    expect(decided()).toEqual([3, 2, 4])
    // The window is full, so the client must retry later.
    expect(nodes.clientReplies).toMatchObject([{ index: 4, code: "resource_exhausted" }])
    for (const slot of [1, 8]) post(slot)
    expect(decided()).toEqual([3, 2, 4, 1, 8])
  })

  it("preserves decided indexes and the gaps between them across a restart", () => {
    const { nodes, post, decided } = makeGroup(1)
    for (const slot of [3, 1]) post(slot)
    nodes.boot(1)
    for (const slot of [3, 5, 6]) post(slot, "other")
    expect(decided()).toEqual([3, 1, 5])
    expect(nodes.clientReplies.at(-1)).toMatchObject({ index: 5, code: "resource_exhausted" })
  })

  it("lets a partitioned node catch up", () => {
    const { nodes, post, decided } = makeGroup(3)
    nodes.isolate(3)
    for (let first = 1; first <= 40; first += 2) {
      for (const slot of [first + 1, first]) {
        for (const node of [1, 2]) post(slot, "", node)
        nodes.settle()
      }
    }
    expect(decided(3)).toEqual([])
    nodes.reconnect(3)
    nodes.settle()
    expect(decided(3)).toHaveLength(40)
    expect(new Set(nodes.decided(3))).toEqual(new Set(nodes.decided(1)))
  })

  it("poisons only the affected index when a handler misuses apply", () => {
    const { nodes, post } = makeGroup(1, "notes")
    const takeReports = () =>
      nodes.outputs
        .splice(0)
        .flatMap(({ output }) => (output.kind === "report" ? output.detail : []))
    post(1, "twice")
    post(3)
    post(5, "report")
    expect(takeReports()).toEqual([
      "gaps/vote finished its instance twice; to apply several commands, pass a list to one apply",
      `gaps/vote returned apply without an index outside the state machine's lane "slots"; ` +
        "pass { index }",
      "agreed at 5"
    ])
    // A poisoned index counts as finished, even after a restart, so the window moves past it.
    nodes.boot(1)
    expect(takeReports()).toEqual(["agreed at 5"])
    post(2)
    takeReports()
    for (const slot of [3, 7, 8]) post(slot, "report")
    expect(takeReports()).toEqual(["agreed at 7"])
  })
})
