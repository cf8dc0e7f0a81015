import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import type { SteppedInput } from "../../../../test/support/stepped/steppedGroup.ts"
import { NO_BYTES } from "../../../base/bytes.ts"
import { LIMITS } from "../../../base/limits.ts"
import { tryOrUndefined } from "../../../base/tryOrUndefined.ts"
import { makeQuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { encodeLane, makeStopSignSession } from "../../../wire/messages/laneKey.ts"
import { getMethodId } from "../../../wire/messages/message.ts"
import { encodeStopSign } from "../../../wire/statement.ts"
import { Engine } from "../engine.ts"
import type { Input } from "../types/input.ts"
import type { ProtocolSpec } from "../types/protocol.ts"

const NEXT = Uint8Array.of(2)
const STOP_SIGN = { session: makeStopSignSession(NEXT), index: 1, method: "" }
const SIGNATURE = new Uint8Array(64).fill(7)
const AUTHORIZE = { kind: "stopSign", next: NEXT, signatures: SIGNATURE } as const
const END = { kind: "epoch", status: { kind: "epoch", state: "over", chain: NO_BYTES } } as const

/** Builds a protocol that decides nothing, and passes its oldest pending call to `observe`. */
const makeUndecided = (name: string, observe: (call: any) => void = () => {}): ProtocolSpec =>
  withOperations(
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
  )

/** Lets the methods accept a stop sign, whose body is not JSON. */
const withOperations = (spec: ProtocolSpec): ProtocolSpec => {
  const decode = (bytes: Uint8Array) => tryOrUndefined(() => jsonCodec.decode(bytes)) ?? {}
  return {
    ...spec,
    methods: spec.methods.map((it) => ({ ...it, input: { ...jsonCodec, decode } }))
  }
}

/** Starts one of three nodes from a log in which the first protocol has decided the stop sign. */
const startStopped = (...protocols: Array<ProtocolSpec>) => {
  const engine = replayDecided(protocols)
  /** Runs a turn with one input, and returns its outputs. */
  const run = (input: SteppedInput) =>
    [input, { kind: "turnEnd" }].flatMap((it) => engine.step({ ...it, atMs: 2_000 } as Input))
  run({ kind: "started", expiryWatermarkMs: 0 })
  return { engine, run }
}

const replayDecided = (protocols: Array<ProtocolSpec>): Engine => {
  const system = makeQuorumSystem([1, 2, 3], "crash")
  const engine = new Engine({
    self: 1,
    system,
    protocols,
    limits: LIMITS,
    isEffect: () => false
  })
  const { name } = protocols[0]!
  const items = [{ command: encodeStopSign(NEXT), call: STOP_SIGN }]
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
    const replies = run(END).flatMap((output) => (output.kind === "reply" ? [output.reply] : []))
    expect(replies.filter(({ code }) => code === "epoch_ended")).toMatchObject([{ index: 2 }])
    expect(engine.status.pendingCalls[0]).toMatchObject({ count: 1, oldest: { index: 1 } })
  })

  it("is ordered by every other state machine before the state is final", () => {
    const observed: Array<unknown> = []
    const { engine, run } = startStopped(
      makeUndecided("a"),
      makeUndecided("b", ({ call }) => observed.push(call.session))
    )
    run(AUTHORIZE)
    expect(observed[0]).toEqual(encodeLane(STOP_SIGN.session))
    expect([engine.status.nextConfig, engine.status.isStopped]).toEqual([NEXT, false])
  })

  it("is opened only once, however many turns the protocol needs to order it", () => {
    const { engine, run } = startStopped(makeUndecided("a"), makeUndecided("b"))
    run(AUTHORIZE)
    run({ kind: "tick" })
    expect(engine.status.pendingCalls.map(({ count }) => count)).toEqual([0, 1])
  })

  it("carries the endorsing members' signatures if the protocol's calls are signed", () => {
    const signatures: Array<Uint8Array> = []
    const second = makeUndecided("b", ({ proof }) => signatures.push(proof.signature))
    const methods = second.methods.map((it) => ({ ...it, signed: it.name === "submit" }))
    startStopped(makeUndecided("a"), { ...second, methods }).run(AUTHORIZE)
    expect(signatures[0]).toEqual(SIGNATURE)
  })
})

it("Engine.getHandoffSnapshots returns a snapshot of every reconfigurable state machine", () => {
  const { engine } = startStopped(makeUndecided("a"), makeUndecided("b"))
  const indexes = [...engine.getHandoffSnapshots()].map(([id, { index }]) => [id, index])
  expect(indexes).toEqual([
    [getMethodId("a"), 1],
    [getMethodId("b"), 0]
  ])
})
