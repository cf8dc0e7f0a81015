/** Starts the nodes and clients of a Quorate protocol, as a program with `runMain` would. */

import { writeFileSync } from "node:fs"
import { join } from "node:path"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import * as Scope from "effect/Scope"
import type { GroupConfig } from "../../../src/group/Group.ts"
import { writeDataDir } from "../../../src/platform-node/dataDirectory.ts"
import { limitHeap } from "../../../src/platform-node/limitHeap.ts"
import * as NodeGroup from "../../../src/platform-node/NodeGroup.ts"
import { Member } from "../../../src/runtime/host/Member.ts"
import * as Replica from "../../../src/runtime/host/Replica.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { DecisionMeter } from "../../../src/telemetry/decisionMeter.ts"
import type { Operation } from "../../../src/telemetry/loadGenerator.ts"
import * as Attack from "../../../src/testing/Attack.ts"
import {
  type NodePlacement,
  type Placement,
  type ProtocolSystem,
  resolveAt
} from "../experiment.ts"

interface Secrets {
  readonly key: string
  readonly share?: string
}
export interface GroupKeys {
  readonly config: GroupConfig
  /** The nodes' secrets, in the order of their IDs. */
  readonly secrets: ReadonlyArray<Secrets>
}

const withAddresses = (config: GroupConfig, { addresses }: Placement): GroupConfig => ({
  ...config,
  nodes: config.nodes.map((node, i) => ({ ...node, address: addresses[i]! }))
})

/** A benchmark needs an open group, as it adds clients on demand. Its nodes invent none. */
export const allowAnyClient = <P extends { readonly spec: ProtocolSpec }>(protocol: P): P => {
  const { spec } = protocol
  if (spec.stateful?.requires?.listedClients !== true) return protocol
  const requires = { ...spec.stateful.requires, listedClients: false }
  return { ...protocol, spec: { ...spec, stateful: { ...spec.stateful, requires } } }
}

export interface NodeOptions {
  readonly config: GroupConfig
  readonly secrets: Secrets
  readonly mayAttack: boolean
}

/** What the harness observes and controls in a running node. */
export interface NodeState {
  /** The node's leader, or 0 if it has none. */
  leader: number
  sentMessages: number
  isAttacking: boolean
  /** Absent if the protocol has no state machine. */
  readonly meter: DecisionMeter | undefined
}

/** Counts messages as `Simulation.measure` does, so that the two can be compared. */
const observe = (member: Member["Service"], state: NodeState): Member["Service"] => ({
  ...member,
  onStatus: ({ leader = 0 }) => void (state.leader = leader),
  decorateCore: ({ ports: inner, ...options }) => {
    const ports: typeof inner = {
      ...inner,
      sendToPeer: (peer, message) => {
        if (message.kind === "phase") state.sentMessages++
        inner.sendToPeer(peer, message)
      },
      sendToClient: (route, reply) => {
        state.sentMessages++
        inner.sendToClient(route, reply)
      }
    }
    const observed = { ...options, ports, decorateEngine: state.meter?.decorateEngine }
    return member.decorateCore?.(observed) ?? observed
  }
})

/** Resolves once the node listens. If the node fails, an unhandled rejection ends the process. */
export const startNode = (
  { protocol, attack, layer }: ProtocolSystem,
  placement: NodePlacement,
  { config, secrets, mayAttack }: NodeOptions,
  bls?: Layer.Layer<any>
): Promise<NodeState> => {
  limitHeap()
  const { id, listen } = placement
  const write = (name: string, text: string): string => {
    const path = join(placement.directory, `node-${id}.${name}`)
    writeFileSync(path, text, { mode: 0o600 })
    return path
  }
  const dataDir = join(placement.directory, `data-${id}`)
  if (config.durable === true) writeDataDir(dataDir, secrets.key)
  const member = NodeGroup.layerMember(withAddresses(config, placement), id, {
    ...(config.durable === true ? { dataDir } : { key: write("pem", secrets.key) }),
    listen,
    keyShare: secrets.share && write("share", secrets.share)
  })
  const resolved = resolveAt(protocol, placement)
  const meter = resolved.spec.stateful?.stateMachine && new DecisionMeter(() => performance.now())
  const state = { leader: 0, sentMessages: 0, isAttacking: false, meter }
  const attacking = mayAttack
    ? Layer.provideMerge(Attack.layer({ ...attack, isActive: () => state.isAttacking }), member)
    : member
  const observed = Effect.map(Member, (it) => observe(it, state))
  const node = Layer.provideMerge(Layer.effect(Member, observed), attacking)
  const replica = Replica.layer(allowAnyClient(resolved)).pipe(
    Layer.provide([node, bls ?? Layer.empty, layer ?? Layer.empty])
  ) as Layer.Layer<unknown, unknown>
  return new Promise((resolve) => {
    void Effect.runPromise(
      Layer.launch(Layer.tap(replica, () => Effect.sync(() => resolve(state))))
    )
  })
}

/** How long a new group may take to answer its first call. */
const FIRST_CALL_MS_MAX = 60_000
const NOT_SERVING = `the group is not serving: no call has succeeded in ${FIRST_CALL_MS_MAX} ms`
const STARTING_CODES = ["unavailable", "deadline_exceeded"]
/** A workload may fail some of its calls by design. */
const OTHER_ERRORS_MAX = 10

/** Resolves once a call has succeeded. The clients stay connected until the process exits. */
export const connectClients = async (
  { service, call, setup = Effect.void }: ProtocolSystem,
  placement: Placement,
  config: GroupConfig,
  isFirst: boolean
): Promise<Operation> => {
  limitHeap()
  const effect = resolveAt(call, placement)
  const layer = Layer.provide(service.layer, NodeGroup.layer(withAddresses(config, placement)))
  const connect = () => Effect.runPromise(Layer.buildWithScope(layer, Scope.makeUnsafe()))
  const context = await connect()
  let otherErrors = 0
  for (const step of isFirst ? [setup, effect] : [effect]) {
    const retried = Effect.retry(step, {
      schedule: Schedule.upTo(Schedule.spaced(500), { duration: FIRST_CALL_MS_MAX / 2 }),
      while: (error) =>
        STARTING_CODES.includes(Object(error).code) || ++otherErrors < OTHER_ERRORS_MAX
    })
    const orElse = () => Effect.die(new Error(NOT_SERVING))
    const limited = Effect.timeoutOrElse(retried, { duration: FIRST_CALL_MS_MAX, orElse })
    await Effect.runPromiseWith(context)(limited)
  }
  const runners = [Effect.runForkWith(context)]
  const connecting: Array<Promise<unknown>> = []
  let failures = 0
  const operation: Operation = (done, client) => {
    const run = runners[client]
    if (run !== undefined) {
      run(effect).addObserver((exit) => {
        if (Exit.isFailure(exit) && failures++ === 0) console.error(Cause.pretty(exit.cause))
        done(Exit.isFailure(exit))
      })
      return
    }
    connecting[client] ??= connect().then((it) => (runners[client] = Effect.runForkWith(it)))
    void connecting[client].then(() => operation(done, client))
  }
  return operation
}
