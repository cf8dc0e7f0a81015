import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import type { SteppedInput } from "../../../../test/support/stepped/steppedGroup.ts"
import { NO_BYTES } from "../../../base/bytes.ts"
import { LIMITS } from "../../../base/limits.ts"
import { makeQuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { encodeLane, makeStopSignSession } from "../../../wire/messages/laneKey.ts"
import { getMethodId } from "../../../wire/messages/message.ts"
import { Engine } from "../engine.ts"
import type { Input } from "../types/input.ts"
import type { ProtocolSpec } from "../types/protocol.ts"

const NEXT = Uint8Array.of(2)
const STOP_SIGN = { session: makeStopSignSession(NEXT), index: 1, method: "" }
const SIGNATURE = new Uint8Array(64).fill(7)
const CLOSE = { kind: "epoch", status: { kind: "epoch", state: "closing", next: NEXT } } as const

/** Builds a protocol that decides nothing, and passes its oldest pending call to `observe`. */
const makeUndecided = (name: string, observe: (call: any) => void = () => {}): ProtocolSpec =>
  makeProtocol(
    name,
    {
      submit: [
        "multiparty",
        ({ message, forward, wait }) => (message.vote ? forward.echo({}) : wait)
      ],
      echo: ["phase", { each: () => [] }]
    },
    {
      lanes: { [name]: { window: 4 } },
      stateMachine: {
        command: jsonCodec,
        initial: () => ({}),
        apply: () => {},
        reconfigurable: true
      },
      onTurnEnd: ({ calls }) => {
        if (calls.oldest !== undefined) observe(calls.oldest)
        return []
      }
    }
  )

/** Starts one of three nodes from a log in which the first protocol has decided the stop sign. */
const startStopped = (...protocols: Array<ProtocolSpec>) => {
  const engine = replayDecided(1, protocols)
  /** Runs a turn with one input, and returns its outputs. */
  const run = (input: SteppedInput) =>
    [input, { kind: "turnEnd" }].flatMap((it) => engine.step({ ...it, atMs: 2_000 } as Input))
  run({ kind: "started", expiryWatermarkMs: 0 })
  return { engine, run }
}

const replayDecided = (epoch: number, protocols: Array<ProtocolSpec>): Engine => {
  const system = makeQuorumSystem([1, 2, 3], "crash")
  const engine = new Engine({
    self: 1,
    system,
    protocols,
    limits: LIMITS,
    isEffect: () => false,
    epoch,
    signStopSign: () => SIGNATURE
  })
  const { name } = protocols[0]!
  const items = [{ command: NO_BYTES, call: STOP_SIGN }]
  const decided = {
    kind: "decided",
    protocol: getMethodId(name),
    lane: name,
    index: 1,
    items
  } as const
  engine.step({ kind: "replay", record: { entries: [decided] } })
  return engine
}

describe("a stop sign", () => {
  it("rejects the pending calls, except those in which the node has voted", () => {
    const { engine, run } = startStopped(makeUndecided("a"))
    for (const index of [1, 2]) {
      const request = makeRequest("a", "submit", { vote: index === 1 }, { index })
      run({ kind: "request", route: 1, request })
    }
    const replies = run(CLOSE).flatMap((output) => (output.kind === "reply" ? [output.reply] : []))
    expect(replies.filter(({ code }) => code === "epoch_ended")).toMatchObject([{ index: 2 }])
    expect(engine.status.pendingCalls[0]).toMatchObject({ count: 1, oldest: { index: 1 } })
  })

  it("is ordered by every other state machine before the epoch is over", () => {
    const observed: Array<unknown> = []
    const { engine, run } = startStopped(
      makeUndecided("a"),
      makeUndecided("b", ({ call }) => observed.push(call.session))
    )
    run(CLOSE)
    expect(observed[0]).toEqual(encodeLane(STOP_SIGN.session))
    expect(engine.status.epoch).toMatchObject({ status: { state: "closing" } })
    expect(engine.stoppedMachines.map(({ protocol }) => protocol.id)).toEqual([getMethodId("a")])
  })

  it("is opened only once, however many turns the protocol needs to order it", () => {
    const { engine, run } = startStopped(makeUndecided("a"), makeUndecided("b"))
    run(CLOSE)
    run({ kind: "tick" })
    expect(engine.status.pendingCalls.map(({ count }) => count)).toEqual([0, 1])
  })

  it("carries the closing members' signatures if the protocol's calls are signed", () => {
    const signatures: Array<Uint8Array> = []
    const second = makeUndecided("b", ({ proof }) => signatures.push(proof.signature))
    const methods = second.methods.map((it) => ({ ...it, signed: it.name === "submit" }))
    startStopped(makeUndecided("a"), { ...second, methods }).run(CLOSE)
    expect(signatures[0]).toEqual(Uint8Array.of(0, 1, ...SIGNATURE))
  })
})

it("a later epoch applies nothing to the initial state, even if its members decide index 1", () => {
  const [running, restarted] = [1, 2].map(() => replayDecided(2, [makeUndecided("a")]))
  running!.step({ kind: "started", atMs: 2_000, expiryWatermarkMs: 0 } as Input)
  // After a restart, a node replays its activation before it copies the previous epoch's state.
  const active = { kind: "epoch", state: "active", next: NO_BYTES } as const
  restarted!.step({ kind: "replay", record: { entries: [active] } })
  expect([running!.status.lacksState, restarted!.status.lacksState]).toEqual([true, true])
})

it("Engine.getHandoffSnapshots returns a snapshot of every reconfigurable state machine", () => {
  const { engine, run } = startStopped(makeUndecided("a"), makeUndecided("b"))
  engine.getHandoffSnapshots()
  run({ kind: "tick" })
  const indexes = [...engine.getHandoffSnapshots()!].map(([id, { index }]) => [id, index])
  expect(indexes).toEqual([
    [getMethodId("a"), 1],
    [getMethodId("b"), 0]
  ])
})
