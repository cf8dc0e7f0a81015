/**
 * Manages the lifecycle of a replica's node: startup, graceful shutdown and halting.
 * This is the bridge between the promise-based API and the Effect layers that run the node.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import { type GroupConfig, type Protocol, Transport } from "quorate"
import { CurrentMetrics, HostPorts } from "quorate/internal"
import { NodeGroup } from "quorate/platform-node"
import { Member, type Reconfigurator, Replica } from "quorate/server"
import { StalenessTracker } from "./cluster/staleness.ts"
import { OutcomeUnknownError } from "./errors.ts"
import type { Log } from "./log.ts"
import { makeStatusReporter } from "./nodeLog.ts"
import type { ServiceReplica } from "./replica.ts"
import { anySignal } from "./signals.ts"
import { CurrentStartup } from "./startup.ts"
import { makeSecureTransport, ReplicaTls } from "./tls.ts"
import type { FinalizeOptions } from "./upgrade.ts"
import { makeUpgrades } from "./upgradeService.ts"
import { checkShape, getProgram } from "./versions.ts"

export interface RunningReplica<State> {
  readonly replica: ServiceReplica<State>
  readonly staleness: StalenessTracker
  /** Aborts when the replica begins to shut down. */
  readonly stopping: AbortSignal
  readonly stop: () => Promise<void>
  readonly stopped: Promise<void>
  readonly finalizeUpgrade: (options?: FinalizeOptions) => Promise<number>
}

interface RunOptions<State> {
  readonly replica: ServiceReplica<State>
  /** The loggers, metrics, TLS files and host ports of the node. */
  readonly context: Context.Context<never>
  readonly stopping: AbortController
  readonly protocols: ReadonlyArray<Protocol<any, never>>
  /** Returns the group's current configuration. */
  readonly group: () => GroupConfig
  readonly member: Parameters<typeof NodeGroup.layerMember>
  readonly log: Log
  /** Runs once the node is listening. */
  readonly onListening: () => Promise<void>
  /** Runs once the replica has caught up with the group. */
  readonly onCaughtUp: () => Promise<void>
  /** Runs while the replica catches up, until `signal` aborts. If it rejects, the start fails. */
  readonly watch: ((signal: AbortSignal) => Promise<never>) | undefined
  /** Runs when the start has failed, before the node is stopped. Must not reject. */
  readonly onStartFailed: (error: unknown) => Promise<void>
  /** Runs when the node halts, before the application learns of the failure. */
  readonly onHalt: (failure: Error) => void
  /** Runs at the start of a graceful shutdown. */
  readonly onStopping: () => Promise<void>
}

export const runReplica = async <State>({
  replica,
  context,
  stopping,
  protocols,
  group,
  member: options,
  log,
  onListening,
  onCaughtUp,
  watch,
  onStartFailed,
  onHalt,
  onStopping
}: RunOptions<State>): Promise<RunningReplica<State>> => {
  const scope = Effect.runSync(Scope.make())
  const { promise: stopped, resolve, reject } = Promise.withResolvers<void>()
  stopped.catch(() => {})
  const leaving = new AbortController()
  let closed: Promise<void> | undefined
  /**
   * Shuts the node down once. All callers receive the same promise, so a `stop` that follows a halt
   * still waits until the data directory has been unlocked.
   */
  const close = (reason: Error): Promise<void> => {
    leaving.abort()
    stopping.abort()
    replica.close(reason)
    closed ??= Effect.runPromise(Scope.close(scope, Exit.void))
    return closed
  }
  const halt = (failure: Error): void => {
    onHalt(failure)
    reject(failure)
    void close(failure)
  }
  const member = NodeGroup.layerMember(...options)
  const tls = Context.get(context, ReplicaTls)
  let reconfigurator: Reconfigurator | undefined
  const upgrades = makeUpgrades(replica, group, () => reconfigurator)
  const overrides = Layer.merge(
    Layer.effect(
      Member,
      Effect.map(Member, (it) => ({
        ...it,
        onStart: (running: Reconfigurator) => {
          reconfigurator = running
          it.onStart?.(running)
        },
        onHalt: halt,
        onLeave: halt,
        onStatus: makeStatusReporter(log)
      }))
    ),
    Layer.effect(
      Transport,
      Effect.map(Transport, (it) =>
        tls === undefined ? it : makeSecureTransport(tls, Context.get(context, HostPorts))
      )
    )
  ).pipe(Layer.provide(member))
  // The node becomes ready before `start` resolves, so the replica adds its own readiness check.
  let isReady = (): boolean => false
  const status = { name: "this replica", isReady: () => isReady(), config: { nodes: {} } }
  const unobserve = Context.get(context, CurrentMetrics)?.add(() => [], status)
  stopping.signal.addEventListener("abort", () => unobserve?.())
  const node = Replica.layer(...protocols, upgrades.protocol).pipe(
    Layer.provide(overrides),
    Layer.provide(member)
  )
  const startup = Context.get(context, CurrentStartup)
  // Race each wait against `stopped`, because a node that has halted would never end the wait.
  const waitFor = (what: string, promise: Promise<unknown>) =>
    startup.waitFor(what, Promise.race([promise, stopped]))
  const building = Layer.buildWithScope(node, scope).pipe(
    Effect.provideContext(context),
    (effect) => Effect.runPromise(effect, { signal: startup.signal })
  )
  const catchUp = async (): Promise<void> => {
    const done = new AbortController()
    const watching = watch?.(anySignal([done.signal, stopping.signal])) ?? stopped
    await Promise.race([replica.ready(), watching]).finally(() => done.abort())
  }
  try {
    await startup.waitFor("the write-ahead log to be replayed", building)
    await waitFor("the group to add this replica as a member", onListening())
    await waitFor("a quorum of replicas to respond and for this replica to catch up", catchUp())
    checkShape(replica.activeProgram, replica.machine)
    await onCaughtUp()
  } catch (error) {
    // The caller may retry with the same data directory, so every lock must be released first.
    await building.catch(() => {})
    await onStartFailed(error)
    await close(error as Error)
    throw error
  }
  const { program } = replica
  const checkVersion = (): void => {
    try {
      checkShape(getProgram(program, replica.version), replica.machine)
    } catch (error) {
      halt(new Error((error as Error).message))
    }
  }
  // The node is in the middle of applying an entry, so it halts afterward.
  replica.checkProgram = () => queueMicrotask(checkVersion)
  replica.checkProgram()
  if (replica.version < program.version)
    log.warn(
      `upgrade awaits finalization: this replica has version ${program.version}, but version ` +
        `${replica.version} is active; once every replica is upgraded, run: ` +
        "npx quorate-replicated finalize-upgrade HOST:PORT"
    )
  const staleness = new StalenessTracker(replica, stopping.signal)
  isReady = () => !staleness.isStale()
  const stop = async (): Promise<void> => {
    leaving.abort()
    const drained = replica.drain()
    // Transfer leadership while draining, so that the new leader completes the calls in flight.
    await onStopping()
    await drained
    await close(
      new OutcomeUnknownError("the replica has stopped; the command may have been executed")
    )
    resolve()
  }
  let ending: Promise<void> | undefined
  return {
    replica,
    staleness,
    stopping: leaving.signal,
    stopped,
    stop: () => (ending ??= stop()),
    finalizeUpgrade: upgrades.finalize
  }
}
