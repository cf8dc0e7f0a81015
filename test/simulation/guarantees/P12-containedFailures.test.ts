/**
 * P12: A handler that throws poisons only its own instance on its own node, with a typed error. A
 * faulty member cannot poison an instance, and a lane whose instances never finish keeps working.
 */
import { describe, expect, it } from "vitest"
import { bracha, jsonCodec, makeProtocol } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

/** A message that no codec can encode. */
const circular: { self?: object } = {}
circular.self = circular

const good = { text: "good" }
const bad = { text: "bad" }

/** Returns a reliable broadcast protocol that throws at `where` if the text is "bad". */
const throwing = (
  where: "entry" | "each" | "quorum" | "agreeOn" | "forward",
  thrown: unknown = new Error(`boom in ${where}`)
) => {
  const boom = (message: { text: string }): void => {
    if (message.text === "bad") throw thrown
  }
  return makeProtocol("rb", {
    broadcast: [
      "multiparty",
      ({ message, forward }) => {
        if (where === "entry") boom(message)
        if (where === "forward" && message.text === "bad") return forward.echo(circular)
        return forward.echo(message)
      }
    ],
    echo: [
      "phase",
      {
        agreeOn: (m) => {
          if (where === "agreeOn") boom(m)
          return m.text
        },
        each: ({ votes, system, forward, wait }) => {
          if (where === "quorum") boom(votes.message)
          return votes.agreed(system.quorum) ? forward.ready({ text: votes.value }) : wait
        }
      }
    ],
    ready: [
      "phase",
      ({ message, reply }) => {
        if (where === "each") boom(message)
        return reply(message)
      }
    ]
  })
}

describe("P12: contained failures", () => {
  it.each(["entry", "each", "quorum", "forward"] as const)(
    "fails only the affected call with handler_threw after a throw in %s",
    (where) => {
      const group = new SteppedGroup(throwing(where), 3, "crash")
      group.callAll("broadcast", bad)
      group.callAll("broadcast", good, { index: 2 })
      group.pass()
      const codes = group.clientReplies.map(({ index, code = "answer" }) => `${index} ${code}`)
      expect([...new Set(codes)].sort()).toEqual(["1 handler_threw", "2 answer"])
      const { detail } = group.clientReplies.find(({ code }) => code === "handler_threw")!
      expect(detail).toBe("internal error")
      expect(group.reports(1)[0]).toMatch(/^handler_threw rb\/(broadcast|echo|ready) threw: /)
      expect(group.hasHalted).toBe(false)
    }
  )

  it("poisons the call even if the thrown value cannot be converted to a string", () => {
    const group = new SteppedGroup(throwing("quorum", Object.create(null)), 3, "crash")
    group.callAll("broadcast", bad)
    group.pass()
    expect(new Set(group.clientReplies.map(({ code }) => code))).toEqual(new Set(["handler_threw"]))
  })

  it("discards only the affected vote if agreeOn throws", () => {
    const group = new SteppedGroup(throwing("agreeOn"), 3, "crash")
    group.callAll("broadcast", bad)
    group.callAll("broadcast", good, { index: 2 })
    group.pass()
    expect(group.ended(1)).toEqual([2])
    expect(group.counts(1)).toMatchObject({ agree_on_threw: 3 })
  })

  it("keeps an instance poisoned and silent after a restart", () => {
    const group = new SteppedGroup(throwing("quorum"), 3, "crash")
    group.callAll("broadcast", bad)
    group.pass()
    const [sent, written] = [group.sent(1), group.disk(1).length]
    group.restart(1)
    group.reconnect(1)
    group.forgetAnswers()
    group.call(1, "broadcast", bad)
    group.pass()
    expect(group.answers()).toEqual(["1: handler_threw"])
    expect(group.sent(1)).toEqual(sent)
    expect(group.disk(1)).toHaveLength(written)
  })

  it("lets the other nodes reply if one node cannot decode the request", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    // These bytes are invalid JSON.
    group.call(1, "broadcast", new Uint8Array([123]))
    for (const id of [2, 3, 4]) group.call(id, "broadcast", good)
    group.pass()
    const answered = [2, 3, 4].map((id) => `${id}: {"text":"good"}`)
    expect(group.answers()).toEqual(["1: malformed", ...answered])
  })

  it("discards only the message if a faulty member makes a handler throw", () => {
    const group = new SteppedGroup(throwing("each"), 4, "byzantine")
    for (const id of [1, 2, 3]) group.call(id, "broadcast", good)
    group.send(4, 1, "ready", bad)
    group.pass()
    expect(group.answers()).toEqual([1, 2, 3].map((id) => `${id}: {"text":"good"}`))
    expect(group.counts(1)).toMatchObject({ handler_threw: 1 })
  })

  it("poisons a call in a Byzantine group if a correct member's message causes a throw", () => {
    const group = new SteppedGroup(throwing("each"), 4, "byzantine")
    group.callAll("broadcast", bad)
    group.pass()
    expect(new Set(group.clientReplies.map(({ code }) => code))).toEqual(new Set(["handler_threw"]))
  })

  it.each(["crash", "byzantine"] as const)(
    "processes the next message after a throw in a lane that never finishes: %s group",
    (model) => {
      const views = makeProtocol(
        "views",
        {
          go: ["multiparty", ({ message, forward }) => forward.view(message)],
          view: [
            "phase",
            {
              lane: "views",
              index: () => 1,
              round: (m) => m.round,
              each: ({ message, persist }) => {
                if (message.round < 3) throw new Error("no view")
                return persist(message)
              }
            }
          ]
        },
        {
          state: () => ({ rounds: [] as Array<number> }),
          record: jsonCodec,
          evolve: ({ rounds }, { round }) => void rounds.push(round),
          lanes: { views: { rounds: "latest" } }
        }
      )
      const group = new SteppedGroup(views, 4, model)
      for (const round of [1, 2, 3]) {
        group.call(1, "go", { round }, { index: round })
        group.pass()
      }
      for (const id of group.ids) {
        expect(group.state(id)).toEqual({ rounds: [3] })
        expect(group.counts(id)).toMatchObject({ handler_threw: 2 })
      }
    }
  )

  it("poisons a call whose Effect returns something other than a directive", () => {
    for (const result of [undefined, null, 7, "x"]) {
      const asks = makeProtocol("w", { ask: ["rpc", () => ({ effect: () => result })] })
      const group = new SteppedGroup(asks, 3, "crash")
      group.call(1, "ask", {})
      expect(group.endEffect(1)).toBe(true)
      expect(group.answers()).toEqual(["1: handler_threw"])
    }
  })
})
