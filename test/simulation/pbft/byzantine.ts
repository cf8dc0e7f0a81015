// biome-ignore-all lint/nursery/noJsRestrictedProperties: these sleeps use virtual time
/** Builds Byzantine PBFT replicas, and runs clients against a group that contains one. */

import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf"
import { assert } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { Proof, StateMachine } from "quorate"
import { OperationSchema } from "quorate/gen/quorate/v1/application_pb.js"
import {
  type Attack,
  allCompleted,
  linearizable,
  Models,
  operation,
  Simulation
} from "quorate/testing"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { ViewChangeMessageSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import { sha256 } from "../../../src/base/sha256.ts"
import { ClientKey } from "../../../src/client/clientKey.ts"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import { flattenStep } from "../../../src/server/engine/types/directive.ts"
import type { ReplicaDecorator, SimulateOptions } from "../../../src/testing/internal.ts"
import type { Program } from "../../../src/testing/simulator/client/clientProgram.ts"
import { SimKeys } from "../../../src/testing/simulator/network/simKeys.ts"
import { START_MS } from "../../../src/testing/simulator/network/world.ts"
import { type CheckedRun, checkRun } from "../../../src/testing/simulator/run/checkRun.ts"
import type { Run } from "../../../src/testing/simulator/run/run.ts"
import { encodeLane, type LaneKey } from "../../../src/wire/messages/laneKey.ts"
import { getMethodId, type Request } from "../../../src/wire/messages/message.ts"
import { withWindow } from "../../sim/protocols.ts"

/** The checkpoint interval, in slots. */
export const CHECKPOINT_EVERY = 4

/** Shrinks PBFT's window so that even a short run takes checkpoints. */
export const withSmallWindow = (protocol: ReturnType<typeof pbft>) => ({
  ...protocol,
  spec: withWindow(protocol.spec, 2 * CHECKPOINT_EVERY)
})
export const replicated = withSmallWindow(pbft(store))

export const map = StateMachine.client(Store, Pbft)
export const put = (key: string, value: string) =>
  operation("put", { key, value }, map.put({ key, value }))
/** A write that lists its nodes never shares a bundle. */
export const putAlone = (key: string, value: string) =>
  operation("put", { key, value }, map.put({ key, value }, { to: [1, 2, 3, 4] }))
export const get = (key: string) =>
  operation(
    "get",
    { key },
    Effect.map(map.get({ key }), ({ value = null }) => value)
  )

/** Fails the run unless node 3 is in the expected view. */
export const expectView = (expected: number) =>
  Effect.gen(function* () {
    const { view } = yield* (yield* Pbft).status(3, {})
    assert.strictEqual(view, expected)
  })

/** Starts a client after a delay in virtual time. */
export const startAfter = <A, E, R>(ms: number, client: Effect.Effect<A, E, R>) =>
  Effect.delay(client, ms)

/** Returns a client that alternates between writing and reading one key. */
export const writer = (name: string, times = 2) =>
  Effect.gen(function* () {
    for (let i = 1; i <= times; i++) {
      yield* put("x", `${name}${i}`)
      yield* get("x")
    }
  })

/**
 * Replaces a handler and returns its directives. `correct` runs the original handler with the same
 * context, and `handler` is the original handler, which can be given a modified context.
 */
export type Handler = (context: any, correct: () => any, handler: (context: any) => any) => unknown
/** Replacement handlers, keyed by method, hook or timer name. */
export interface Handlers {
  readonly [name: string]: Handler
}

/** Returns the protocol with the given handlers replaced. */
export const overrideHandlers = (handlers: Handlers, protocol = replicated) => {
  const spec = wrapHandlers(protocol.spec, (run, of) => {
    const other = handlers[of.kind === "method" ? of.method.name : of.name]
    return other === undefined ? run : (context) => other(context, () => run(context), run)
  })
  return { ...protocol, spec }
}

/** Runs the original handler with some context fields overridden. */
export const withContext =
  (change: (context: any) => object): Handler =>
  (context, _, handler) =>
    handler({ ...context, ...change(context) })

export const encodeViewChange = (message: MessageInitShape<typeof ViewChangeMessageSchema>) =>
  toBinary(ViewChangeMessageSchema, create(ViewChangeMessageSchema, message))

/** Drops the selected messages, and strips all certificates from the node's view changes. */
export const dropMessages = (
  isLost: (phase: string, to: number, round: number) => boolean
): Attack.Attack => ({
  toMember: ({ phase, to, round, body }) => {
    if (isLost(phase, to, round)) return undefined
    return phase === "viewChange" ? encodeViewChange({ view: round }) : body
  }
})

/** Returns a protocol that modifies each batch that it proposes as the primary. */
export const mutateProposals = (
  change: (batch: any, state: any) => object,
  protocol = replicated
) =>
  overrideHandlers(
    {
      onTurnEnd: ({ state, forward }, correct) =>
        flattenStep(correct()).map((step: any) => {
          if (step.method !== "prePrepare" || step.message.batch === undefined) return step
          return forward.prePrepare({ ...step.message, batch: change(step.message.batch, state) })
        })
    },
    protocol
  )

/** Returns a protocol that proposes the given requests in its first slot. */
export const proposeFirst = (...requests: ReadonlyArray<object>) =>
  overrideHandlers({
    onTurnEnd: ({ state, clock, forward }, correct) => {
      const batch = { requests, timeMs: clock.nowMs }
      return state.next > 1 ? correct() : forward.prePrepare({ view: 0, slot: 1, batch })
    }
  })

/** Creates signed requests for a client that colludes with Byzantine node 1 and uses its key. */
export class ColludingClient {
  private readonly key: ClientKey
  private nonce = 0

  constructor() {
    const signer = new SimKeys().signer("node 1")
    const scope = { digest: sha256(Uint8Array.of(1)), epoch: 0 }
    const random = (length: number): Uint8Array => {
      const bytes = new Uint8Array(length)
      new DataView(bytes.buffer).setUint32(0, this.nonce)
      return bytes
    }
    this.key = new ClientKey({ scope, publicKey: signer.publicKey, signer, random, members: 4 })
  }

  /**
   * Creates a session. `number` must be unique per session, and `aheadMs` is how far in the future
   * the session claims to have opened.
   */
  session(number: number, aheadMs = 0): LaneKey {
    this.nonce = number
    return this.key.createSession(START_MS + aheadMs)
  }

  put(session: LaneKey, index: number, key: string, value: string) {
    const { content } = StateMachine.encodeCall(Store.method.put, { key, value })
    return this.submit(session, index, content)
  }

  sign(request: Request): Request {
    return this.key.attachProof(request)
  }

  /** Signs a request whose operation is `content`, which need not be valid. */
  submit(session: LaneKey, index: number, content: Uint8Array) {
    const body = toBinary(OperationSchema, create(OperationSchema, { content }))
    const method = getMethodId("pbft.v1.Pbft/Submit")
    const at = { session, index, ackedBelow: 1, method, deadlineMs: 0, body }
    const { proof } = this.sign({ kind: "request", ...at })
    return Proof.assumeVerified({ session: encodeLane(session), index, method, body, ...proof! })
  }
}

const client = new ColludingClient()
/** A relay message for the primary, containing a call that only some nodes know. */
export const oneCall = { number: 1, requests: [client.put(client.session(0), 1, "y", "")] }

/** Requests from more clients than a node accepts on a peer's word when `sessionsMax` is 128. */
export const invented = Array.from({ length: 70 }, (_, at) =>
  client.put(client.session(at + 1, 50_000), 1, at < 69 ? "y" : "z", "invented")
)

/** A scenario in which the primary orders one call at a time while 16 calls are pending. */
export const oneAtATime = {
  faultyProtocol: overrideHandlers({
    tick: ({ state, lanes, calls, clock, forward, setTimer }) => {
      const again = setTimer("tick", 100)
      const { next: slot, view } = state
      if (view > 0 || calls.oldest === undefined || slot > lanes.slots.applied + 1) return again
      const batch = { requests: [calls.oldest.proof], timeMs: clock.nowMs }
      return [again, forward.prePrepare({ view, slot, batch })]
    },
    onTurnEnd: ({ wait }) => wait,
    relay: ({ wait }) => wait
  }),
  clients: [
    Effect.andThen(
      Effect.all(
        Array.from({ length: 16 }, (_, at) => putAlone(`${at}`, "a")),
        { concurrency: "unbounded" }
      ),
      expectView(1)
    )
  ],
  limits: { windowCalls: 16, earlyVotesMax: 16 }
}

export interface AttackOptions {
  /** The Byzantine node. Default: 1, the first primary. */
  readonly node?: number
  readonly faultyProtocol?: ReturnType<typeof overrideHandlers>
  readonly attack?: Attack.Attack
  readonly clients?: ReadonlyArray<Effect.Effect<unknown, unknown, any>>
  readonly seed?: number
  readonly limits?: Partial<Limits>
  readonly faults?: "all" | "none"
}

const BOTH = [writer("a"), writer("b")]
/** Requires a linearizable history in which every operation completes after the faults end. */
export const served = ({ operations, faultsEndMs }: Run<any>) => [
  linearizable(operations, Models.map()),
  allCompleted(operations, faultsEndMs)
]

/** Simulates an attack, and fails unless the history is linearizable and every call completes. */
export const expectTolerated = ({
  node = 1,
  seed = 1,
  clients = BOTH,
  limits = {},
  faults = "none",
  ...evil
}: AttackOptions) =>
  Simulation.check(
    replicated,
    {
      nodes: 4,
      runs: 1,
      seed,
      faults,
      limits,
      clients,
      mayLag: true,
      byzantine: { nodes: [node], ...evil }
    },
    served
  )

export interface ScenarioOptions extends AttackOptions {
  /** The protocol under test. Default: PBFT with a key-value store. */
  readonly protocol?: ReturnType<typeof pbft>
  /** Schedules scripted faults, such as network changes. */
  readonly script?: SimulateOptions["script"]
  readonly scriptMs?: number
  /** Whether the engines treat the group as one with `"clients": "any"`. Default: false. */
  readonly isOpen?: boolean
  /** Replaces the random delays of the network. */
  readonly roundTripMs?: number
  /** Limits each node's uplink. It requires `roundTripMs`. */
  readonly nodeMbitPerSec?: number | undefined
}

const openToAll: ReplicaDecorator = {
  engine: (engine) => {
    Object.assign(engine.state, { listsClients: false })
    return engine
  }
}

/** Simulates an attack once, with optional bugs injected into every node's handlers or engine. */
export const runScenario = (
  { node = 1, faultyProtocol, attack, seed = 1, clients = BOTH, limits, ...tried }: ScenarioOptions,
  handlers: Handlers = {},
  decorate: ReplicaDecorator = {}
): CheckedRun => {
  const { faults = "none", script, scriptMs = 0 } = tried
  const protocol = overrideHandlers(handlers, tried.protocol)
  const programs = clients.map(
    (effect): Program =>
      (port) => ({
        effect: effect as Effect.Effect<unknown, unknown>,
        context: protocol["~quorate/Protocol"].client(port)
      })
  )
  const options: SimulateOptions = {
    spec: protocol.spec,
    nodes: 4,
    model: "byzantine",
    seed,
    faults,
    crash: true,
    byzantine: [node],
    byzantineSpec: (faultyProtocol ?? protocol).spec,
    attack,
    choices: [],
    programs,
    guarantees: { totality: false, quorums: false },
    decorate: { ...(tried.isOpen && openToAll), ...decorate },
    limits: { bodyBytesMax: LIMITS.bodyBytesMax, ...limits },
    scriptMs,
    ...(tried.roundTripMs && {
      sites: {
        names: ["site"],
        roundTripMs: [[tried.roundTripMs]],
        ...(tried.nodeMbitPerSec && { nodeMbitPerSec: tried.nodeMbitPerSec })
      }
    }),
    ...(script && { script })
  }
  return checkRun(options, served)
}
