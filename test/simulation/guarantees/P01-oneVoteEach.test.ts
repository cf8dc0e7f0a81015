/**
 * P1: A phase handler receives at most one message per lane, index, phase, round and author, even
 * if other nodes relay it. Duplicates are dropped and counted. A conflicting value is kept as
 * evidence of equivocation.
 */
import { describe, expect, it } from "vitest"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { encodeCalls, type ReplicaDecorator, simulate } from "../../../src/testing/internal.ts"
import { withAllSigned } from "../../support/harnesses/signingNode.ts"
import { makeProofProtocol } from "../../support/protocols/signedProtocol.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import { bracha, makeProtocol } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

describe("P1: one vote per author", () => {
  it("drops and counts a duplicate", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.call(1, "broadcast", { text: "a" })
    for (let times = 0; times < 3; times++) group.send(2, 1, "echo", { text: "a" })
    expect(group.counts(1)["duplicate"]).toBe(2)
    expect(group.evidence(1)).toEqual([])
  })

  it("ignores a conflicting value and keeps both values as evidence", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.call(1, "broadcast", { text: "b" })
    for (const text of ["a", "b"]) group.send(2, 1, "echo", { text })
    group.send(3, 1, "echo", { text: "b" })
    expect(group.evidence(1)).toEqual([[2, { text: "a" }, { text: "b" }]])
    expect(group.counts(1)["equivocation"]).toBe(1)
    // Node 2's second value would have completed a quorum.
    expect(group.sent(1).map(({ phase }) => phase)).toEqual(["echo"])
  })

  it("delivers each message to a handler once, even if other nodes relay it", () => {
    const seen: Array<number> = []
    const spec = makeProtocol("rb", {
      broadcast: ["multiparty", ({ wait }) => wait],
      echo: [
        "phase",
        (it) => {
          seen.push(it.author)
          return it.wait
        }
      ]
    })
    const group = new SteppedGroup(withAllSigned(spec, "broadcast"), 4, "byzantine")
    group.call(1, "broadcast", { text: "a" })
    const signature = new Uint8Array(64)
    const echo = (from: number, author?: number) =>
      group.send(from, 1, "echo", { text: "a" }, { signature, ...(author && { author }) })
    echo(2)
    echo(3, 2)
    echo(4)
    echo(4)
    expect(seen).toEqual([2, 4])
  })

  it("delivers no duplicates when Byzantine nodes replay and relay messages", () => {
    let votes = 0
    const { spec } = makeProofProtocol()
    const choices = encodeCalls(spec, { submit: [{ text: "a" }, { text: "b" }] })
    const group = { nodes: 4, byzantine: 1, model: "byzantine", faults: "all" } as const
    const guarantees = { totality: false, quorums: false }
    for (let seed = 1; seed <= scaleSeeds(4); seed++) {
      const twice: Array<string> = []
      // Each boot uses a new map, because a restarted node receives all messages again.
      const decorate: ReplicaDecorator = {
        spec: (it) =>
          watching(
            it,
            new Map(),
            (name) => twice.push(name),
            () => votes++
          )
      }
      const run = simulate({ spec, choices, ...group, crash: true, guarantees, seed, decorate })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      expect(twice, `seed ${seed}`).toEqual([])
    }
    expect(votes).toBeGreaterThan(500)
  })
})

/** Calls `onFirst` for each new message that a handler receives, and `onDuplicate` for repeats. */
const watching = (
  spec: ProtocolSpec,
  seen: Map<string, number>,
  onDuplicate: (name: string) => void,
  onFirst: () => void
): ProtocolSpec =>
  wrapHandlers(spec, (run, of) => {
    if (of.kind !== "method" || of.method.call !== "phase") return run
    const { name: phase } = of.method
    return (it) => {
      const name = `${it.call.key} ${phase} ${of.rule} ${it.round} ${it.votes.author}`
      // The simulator runs each handler twice, to check that it is a pure function.
      const times = (seen.get(name) ?? 0) + 1
      seen.set(name, times)
      if (times === 1) onFirst()
      if (times > 2) onDuplicate(name)
      return run(it)
    }
  })
