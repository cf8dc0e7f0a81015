/** Runs a node of a group in this process, for an instance of a service. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as References from "effect/References"
import * as Scope from "effect/Scope"
import { HostPorts } from "../../src/platform-node/hostPorts.ts"
import * as NodeGroup from "../../src/platform-node/NodeGroup.ts"
import type { Protocol } from "../../src/runtime/Service.ts"
import { Member } from "../../src/runtime/server/Member.ts"
import * as Replica from "../../src/runtime/server/Replica.ts"
import { CurrentMetrics } from "../../src/runtime/telemetry/Telemetry.ts"
import { Carrier } from "../../src/runtime/transport/Transport.ts"
import { Pulse } from "./crash/staleness.ts"
import { OutcomeUnknown } from "./errors.ts"
import type { Instance } from "./replica.ts"
import { CurrentStartup } from "./startup.ts"
import { InstanceTls, secureCarrier } from "./tls.ts"

export interface RunningNode<State> {
  readonly instance: Instance<State>
  /** Absent where instances may lie. */
  readonly pulse: Pulse | undefined
  /** Aborts when the instance begins to stop. */
  readonly stopping: AbortSignal
  readonly stop: () => Promise<void>
  readonly stopped: Promise<void>
}

interface NodeParts<State> {
  readonly instance: Instance<State>
  /** The observers, TLS files and host ports of the node. */
  readonly context: Context.Context<never>
  readonly stopping: AbortController
  readonly protocols: ReadonlyArray<Protocol<any, never>>
  readonly member: Parameters<typeof NodeGroup.layerMember>
  /** Receives warnings about the replica's stored data. */
  readonly report: (line: string) => void
  /** Runs when the node listens. */
  readonly enter?: () => Promise<void>
  /** Runs when the instance has all that the group had decided. */
  readonly entered?: () => void | Promise<void>
  /** Fails the start by rejecting. Runs while the replica catches up, until `signal` aborts. */
  readonly watch?: ((signal: AbortSignal) => Promise<never>) | undefined
  /** Runs when the start has failed, before the node is stopped. Must not reject. */
  readonly failed?: (error: unknown) => Promise<void>
  /** Runs when the node halts, before the application learns of the failure. */
  readonly halting?: (failure: Error) => void
  /** Runs before the node stops, if it is not dead already. */
  readonly leave?: () => Promise<void>
  /** Runs when the node has ended, however it did. */
  readonly ended?: () => Promise<void>
}

/** Forwards the warning that the state is nearly full from the node's log. */
const fullStateWarningsTo = (report: (line: string) => void) =>
  Logger.make(({ message, fiber }) => {
    const { reason } = fiber.getRef(References.CurrentLogAnnotations)
    if (reason === "state_filled") report(String(message))
  })

export const runNode = async <State>({
  instance,
  context,
  stopping,
  protocols,
  member: options,
  report,
  enter,
  entered,
  watch,
  failed,
  halting,
  leave,
  ended
}: NodeParts<State>): Promise<RunningNode<State>> => {
  const scope = Effect.runSync(Scope.make())
  const { promise: stopped, resolve, reject } = Promise.withResolvers<void>()
  stopped.catch(() => {})
  const leaving = new AbortController()
  let closed: Promise<void> | undefined
  /** Who stops a node that has just halted waits, too, until its folder is free. */
  const close = (why: Error): Promise<void> => {
    leaving.abort()
    stopping.abort()
    instance.close(why)
    closed ??= Effect.runPromise(Scope.close(scope, Exit.void)).then(() => ended?.())
    return closed
  }
  const halted = (failure: Error): void => {
    halting?.(failure)
    reject(failure)
    void close(failure)
  }
  const member = NodeGroup.layerMember(...options)
  const tls = Context.get(context, InstanceTls)
  const own = Layer.merge(
    Layer.effect(
      Member,
      Effect.map(Member, (it) => ({
        ...it,
        halted,
        left: halted,
        warn: report
      }))
    ),
    Layer.effect(
      Carrier,
      Effect.map(Carrier, (it) =>
        tls === undefined ? it : secureCarrier(tls, Context.get(context, HostPorts))
      )
    )
  ).pipe(Layer.provide(member))
  // The node is ready before the service is: that listens once it has started.
  let isReady = (): boolean => false
  const about = { name: "this instance", isReady: () => isReady(), config: { nodes: {} } }
  const unobserve = Context.get(context, CurrentMetrics)?.add(() => [], about)
  stopping.signal.addEventListener("abort", () => unobserve?.())
  const node = Replica.layer(...protocols).pipe(Layer.provide(own), Layer.provide(member))
  const startup = Context.get(context, CurrentStartup)
  // A node that halts never becomes ready.
  const waitFor = (what: string, promise: Promise<unknown>) =>
    startup.waitFor(what, Promise.race([promise, stopped]))
  const building = Layer.buildWithScope(node, scope).pipe(
    Effect.provideContext(context),
    Effect.provide(Logger.layer([startup.logger, fullStateWarningsTo(report)])),
    (effect) => Effect.runPromise(effect, { signal: startup.signal })
  )
  const catchUp = async (): Promise<void> => {
    const done = new AbortController()
    const watching = watch?.(AbortSignal.any([done.signal, stopping.signal])) ?? stopped
    await Promise.race([instance.ready(), watching]).finally(() => done.abort())
  }
  try {
    await startup.waitFor("the write-ahead log to be replayed", building)
    if (enter !== undefined) await waitFor("the group to add this replica as a member", enter())
    await waitFor("a quorum of replicas to respond, and for the latest state", catchUp())
    await entered?.()
  } catch (error) {
    // The caller may retry with the same data directory, so every lock must be released first.
    await building.catch(() => {})
    await failed?.(error)
    await close(error as Error)
    throw error
  }
  // Where all run the commands, each question would be one more command.
  const pulse = instance.isEverywhere ? undefined : new Pulse(instance, stopping.signal)
  isReady = () => pulse?.isStale() !== true
  const stop = async (): Promise<void> => {
    leaving.abort()
    const finished = instance.finish()
    // Another instance takes over, and answers the calls that this one has taken.
    await leave?.()
    await finished
    await close(new OutcomeUnknown("the instance has stopped; the command may have run"))
    resolve()
  }
  let ending: Promise<void> | undefined
  return { instance, pulse, stopping: leaving.signal, stopped, stop: () => (ending ??= stop()) }
}
