/**
 * Manages the lifecycle of a replica's node: startup, graceful shutdown and halting.
 * This is the bridge between the promise-based API and the Effect layers that run the node.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import type { GroupConfig, Protocol } from "quorate"
import { Telemetry } from "quorate"
import { type Reconfigurator, Replica, ReplicaError } from "quorate/runtime"
import { StalenessTracker } from "./cluster/staleness.ts"
import { OutcomeUnknownError } from "./errors.ts"
import type { ClusterMember } from "./internal/node.ts"
import type { Log } from "./log.ts"
import { makeStatusReporter } from "./nodeLog.ts"
import type { ServiceReplica } from "./replica.ts"
import { CurrentStartup } from "./startup.ts"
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
  /** The loggers and metrics of the node. */
  readonly context: Context.Context<never>
  readonly stopping: AbortController
  readonly protocols: ReadonlyArray<Protocol<any, never>>
  /** Returns the group's current configuration. */
  readonly group: () => GroupConfig
  readonly member: ClusterMember
  readonly log: Log
  /** Runs once the node is listening. */
  readonly onStart: (running: Reconfigurator) => void
  /** Runs at the start of a graceful shutdown. */
  readonly onStopping: () => Promise<void>
}

export const runReplica = async <State>({
  replica,
  context,
  stopping,
  protocols,
  group,
  member,
  log,
  onStart,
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
    member.stop()
    replica.close(reason)
    closed ??= Effect.runPromise(Scope.close(scope, Exit.void))
    return closed
  }
  const halt = (failure: Error): void => {
    const hasLeft =
      failure instanceof ReplicaError && failure.removed === true && !member.isStarting
    if (hasLeft) resolve()
    else reject(failure)
    void close(failure)
  }
  let reconfigurator: Reconfigurator | undefined
  const upgrades = makeUpgrades(replica, group, () => reconfigurator)
  const layer = member.layer({
    onStart: (running) => onStart((reconfigurator = running)),
    onHalt: halt,
    onStatus: makeStatusReporter(log)
  })
  // The node becomes ready before `start` resolves, so the replica adds its own readiness check.
  let isReady = (): boolean => false
  const status = { name: "this replica", isReady: () => isReady(), config: { nodes: {} } }
  const unobserve = Context.get(context, Telemetry.CurrentMetrics)?.add(() => [], status)
  stopping.signal.addEventListener("abort", () => unobserve?.())
  const node = Layer.provide(Replica.layer(...protocols, upgrades.protocol), layer)
  const startup = Context.get(context, CurrentStartup)
  // Race each wait against `stopped`, because a node that has halted would never end the wait.
  const waitFor = (what: string, promise: Promise<unknown>) =>
    startup.waitFor(what, Promise.race([promise, stopped]))
  const building = Layer.buildWithScope(node, scope).pipe(
    Effect.provideContext(context),
    (effect) => Effect.runPromise(effect, { signal: startup.signal })
  )
  try {
    await startup.waitFor("the write-ahead log to be replayed", building)
    await waitFor("the group to add this replica as a member", member.join())
    await waitFor(
      "a quorum of replicas to respond and for this replica to catch up",
      replica.ready()
    )
    checkShape(replica.activeProgram, replica.machine)
    await waitFor("the group to confirm that this replica is a member", member.confirm())
    await member.markStarted()
  } catch (error) {
    // The caller may retry with the same data directory, so every lock must be released first.
    await building.catch(() => {})
    await member.withdraw(error)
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
