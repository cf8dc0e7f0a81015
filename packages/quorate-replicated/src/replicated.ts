/**
 * The public API of `quorate-replicated`. This file validates definitions and options, starts a
 * replica, and exposes the service's commands as methods.
 */
import { once } from "node:events"
import { type AddressInfo, createServer } from "node:net"
import * as Context from "effect/Context"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as ManagedRuntime from "effect/ManagedRuntime"
import type { GroupConfig, ReadOnly } from "quorate"
import { Telemetry } from "quorate"
import { Metrics } from "quorate/platform-node"
import { connectService, type ServiceClient } from "./client/connect.ts"
import type { ConnectOptions } from "./client/connectOptions.ts"
import { joinGroup } from "./cluster/join.ts"
import { checkInput } from "./command.ts"
import { CommandTelemetry, listCommands } from "./commandTelemetry.ts"
import {
  type Calls,
  type CommandEvent,
  type MakeCall,
  makeCalls,
  type ServiceTypes
} from "./commandTypes.ts"
import { declareErrors, type ErrorClasses, toError } from "./errors.ts"
import { Inspection } from "./gen/replicated/v1/inspection_pb.ts"
import { Upgrades } from "./gen/replicated/v1/upgrades_pb.ts"
import { KEY_TTL_MS_DEFAULT, KEY_TTL_MS_MAX } from "./idempotency.ts"
import {
  isLocalGroup,
  isLoopback,
  makeTemplate,
  parseLimits,
  parseNodes,
  readSecretFromEnv,
  splitHostPort,
  startMember
} from "./internal/node.ts"
import { decodeState, LIMITS } from "./internal/pure.ts"
import { type Log, makeLog } from "./log.ts"
import type { MetricsSource } from "./metrics.ts"
import { makeNodeLogger } from "./nodeLog.ts"
import { makeNodePlatform, type Platform } from "./platform.ts"
import { parseStart } from "./position.ts"
import { runQuery } from "./query.ts"
import type { CallOptions } from "./replica.ts"
import type { RunningReplica } from "./runReplica.ts"
import { guardScheduled, hasSchedules, runScheduler } from "./scheduled.ts"
import { anySignal, type ChangesOptions, type ReadOptions, type WaitOptions } from "./signals.ts"
import { type InternalStartOptions, type StartOptions, withEnvironment } from "./startOptions.ts"
import { CurrentStartup, Startup } from "./startup.ts"
import { layerSecret, layerTls, ReplicaTls } from "./tls.ts"
import type { FinalizeOptions } from "./upgrade.ts"
import {
  checkUpgrade,
  type DueTime,
  getVersions,
  listDefinitions,
  type Schedules,
  type TypedProgram
} from "./versions.ts"

/** The commands of a service, by name. Each command declares its own input type. */
export type Commands<State> = {
  readonly [name: string]: (state: State, input: any) => CommandResult
}
type NoQueries = Record<never, never>
/** A command must be synchronous, because its draft of the state is valid only until it returns. */
type CommandResult =
  | void
  | undefined
  | null
  | boolean
  | number
  | bigint
  | string
  | (object & { readonly then?: never })

/**
 * The definition of a replicated service: its initial state, and the commands that change it.
 *
 * @typeParam State the replicated state
 * @typeParam C the commands, by name
 * @typeParam Q the queries, by name
 * @typeParam Previous the types of `previous`
 * @typeParam Older the types of the versions before `previous`
 */
export interface Definition<
  State,
  C extends Commands<State>,
  Q extends Commands<State> = NoQueries,
  Previous extends ServiceTypes = never,
  Older extends ServiceTypes = never
> {
  /** The name of the service, which consists of letters, digits and hyphens. */
  readonly name: string
  /** Creates the initial state, which must be plain data. Use a `Table` for large collections. */
  readonly state: () => State
  /**
   * The paths of the maps and unions in the initial state, whose keys may differ, such as `"stock"`
   * or `"game.phase"`. Append `?` if a field is optional or can hold different kinds of value.
   * Every other field of `state()`, at any depth, must exist with the same kind of value in the
   * result of `migrate`, and in the stored state whenever you change `state`.
   */
  readonly dynamic?: ReadonlyArray<NoInfer<`${keyof State & string}${"" | "?" | `.${string}`}`>>
  /**
   * The commands, by name. A command is a synchronous function that receives a mutable draft of the
   * state and the caller's input, and returns the result. If it throws, its changes are discarded.
   *
   * Only the leader executes commands, so they need not be deterministic.
   */
  readonly commands: C
  /**
   * The queries, by name. A query is like a command, but it must not change the state. Any replica
   * answers it with a linearizable read, which creates no log entry and no change event.
   */
  readonly queries?: Q & Commands<State>
  /**
   * The subclasses of `RejectedError` that the commands throw, such as `{ RoomFull }`. Every caller
   * then receives an instance of the same class. The constructor does not run for the caller's
   * instance, so the class must not have private fields.
   */
  readonly errors?: ErrorClasses
  /**
   * The version of the service, a positive integer. When the shape of the state changes, increment
   * it, and set `previous` and `migrate`. A new group starts at this version.
   * @defaultValue 1
   */
  readonly version?: number
  /**
   * The service of the preceding version. Until you call `finalizeUpgrade`, every replica runs that
   * version's commands, schemas, schedules and gauges on the unmigrated state, so you can roll
   * back. States and results are therefore typed as those of either version.
   */
  readonly previous?: {
    readonly definition: Definition<any, any, any, any, any>
    readonly program: TypedProgram<any, any>
    readonly "~types"?: { readonly current: Previous; readonly older: Older }
  }
  /**
   * Converts the state of `previous` to this version's state, once, when the upgrade is finalized.
   * It receives a mutable draft, so it can update a large `Table` in place, and must return the
   * whole new state. It must be synchronous.
   */
  readonly migrate?: (old: NoInfer<Previous["state"]>) => NoInfer<State>
  /**
   * Schedules commands to run automatically. Each function returns the time or times at which its
   * command is due, as dates or in milliseconds since the Unix epoch. It is reevaluated after every
   * state change, so it should be cheap. The command runs at the earliest time, and does nothing if
   * it is called before then.
   */
  readonly scheduled?: { readonly [Name in keyof C]?: (state: State) => DueTime }
  /**
   * Computes Prometheus gauges from the state, such as `{ shop_open_orders: 12 }`. It is called
   * whenever the metrics are scraped.
   */
  readonly gauges?: (state: State) => { readonly [metric: string]: number }
  /**
   * The minimum time for which the group keeps an idempotency key (see
   * {@link CallOptions.idempotencyKey}), in milliseconds of cluster time, up to seven days. Each
   * key is kept for the time configured in the process that first sent it, so a rolling upgrade can
   * change this value.
   *
   * @defaultValue 600,000 (10 minutes)
   */
  readonly idempotencyKeyTtlMs?: number
}

/**
 * A running replica of a service, which `start` returns.
 *
 * @typeParam Older the types of the previous versions, one of which is active until finalization
 */
export interface Replica<State, C, Q = NoQueries, Older extends ServiceTypes = never>
  extends MetricsSource {
  /**
   * The service's commands, as methods with the signature `(input, options?) => Promise<result>`,
   * which you can call on any replica. The promise resolves once the command is committed and this
   * replica has applied it, so `state` reflects your own writes. It rejects with `RejectedError` if
   * the command was rejected, and with `OutcomeUnknownError` if the call timed out.
   */
  readonly commands: Calls<C, Older["commands"]>
  /**
   * The service's queries, as methods like those of `commands`. A query reflects every command that
   * was acknowledged before it, and rejects with `OutcomeUnknownError` if no quorum responds.
   */
  readonly queries: Calls<Q, Older["queries"], ReadOptions>
  /**
   * An immutable snapshot of this replica's local state, which may be stale. For a linearizable
   * read, use `read`. Each access to a byte array in the state returns a new copy.
   */
  readonly state: ReadOnly<State>
  /**
   * The active version of the service, which is the version of `state`. Only `finalizeUpgrade`
   * changes it.
   */
  readonly version: number
  /** The log index of the last command that `state` reflects. */
  readonly index: number
  /** The position of `state` in the change feed. Pass it to `changes` to resume. */
  readonly position: string
  /**
   * An upper bound on the staleness of `state`: the milliseconds since this replica last knew
   * that it had every committed command. It grows while the replica is partitioned.
   */
  readonly stalenessMs: number
  /**
   * Performs a linearizable read: the result reflects every command that was acknowledged, by any
   * replica, before this call. For a local read that may be stale, use `state`.
   *
   * @param of selects the result from the state
   * @throws OutcomeUnknownError if no quorum responds in time, or if the replica has stopped
   * @throws the signal's reason if `signal` aborts
   */
  readonly read: <A>(of: (state: State) => A, options?: ReadOptions) => Promise<A>
  /**
   * Yields the current state, then the new state after each change. A slow consumer skips
   * intermediate states, but always receives the latest one. Use `changes` to see every
   * command. The iteration ends when `signal` aborts or the replica stops.
   */
  readonly states: (options?: WaitOptions) => AsyncGenerator<State, void>
  /**
   * Yields each committed command and its result, in log order.
   *
   * If the feed cannot continue from a position, it yields the current state as a `reset` event and
   * continues from that state. This happens when the position has left the group's history (the
   * last 65,536 commands, up to 32 MiB), or when this group did not issue the position, for example
   * because the group has since been bootstrapped again, recovered or restored from a backup. A
   * migration also causes a `reset`.
   *
   * The iteration ends when `signal` aborts or the replica stops.
   */
  readonly changes: (
    options?: ChangesOptions
  ) => AsyncGenerator<CommandEvent<State, C | Older["commands"]>, void>
  /**
   * Runs a job on the leader only, for leader election in your application. `job` starts whenever
   * this replica becomes the leader, and must return when its signal aborts. The signal also aborts
   * if the replica loses contact with a majority for three seconds, and a new leader waits that
   * long before it starts its job.
   *
   * A paused process can still overlap with its successor. To guard against that, pass the job's
   * fencing token to its commands: `node.commands.book(input, { fencingToken })`. They are rejected
   * once leadership has moved.
   *
   * @returns a promise that stays pending until you call `stop` or abort `options.signal`, and then
   * resolves once the job has returned. If the job throws, the promise rejects with its error.
   */
  readonly whileLeader: (
    job: (signal: AbortSignal, fencingToken: number) => Promise<unknown>,
    options?: WaitOptions
  ) => Promise<void>
  /**
   * Ends a rolling upgrade: migrates the state and activates this program's version. Afterward, you
   * cannot roll back. Commands wait while the migration runs. A repeated call has no effect.
   *
   * @returns the active version
   * @throws RejectedError if a replica is unreachable or is running an older version, or if the
   * migration fails. The old version stays active.
   * @throws OutcomeUnknownError if no quorum responds within 45 seconds, or if the replica stops
   */
  readonly finalizeUpgrade: (options?: FinalizeOptions) => Promise<number>
  /**
   * Shuts this replica down gracefully. It rejects new calls and waits up to five seconds for calls
   * in flight. A leader transfers leadership before it stops.
   */
  readonly stop: () => Promise<void>
  /**
   * Resolves after `stop`, or once the cluster has removed the replica. Rejects if the replica
   * halts because of a fatal error, such as a full disk. In that case, exit the process and restart
   * it.
   */
  readonly stopped: Promise<void>
}

/**
 * A service that {@link replicated} has defined, from which you start replicas and connect clients.
 *
 * @typeParam Older the types of the previous versions, one of which is active until finalization
 */
export interface ReplicatedService<
  State,
  C extends Commands<State>,
  Q extends Commands<State> = NoQueries,
  Older extends ServiceTypes = never
> {
  /** The definition that was passed to {@link replicated}. */
  readonly definition: Definition<State, C, Q, any, any>
  /** The types that a later version infers from its `previous`. It does not exist at run time. */
  readonly "~types"?: { readonly current: ServiceTypes<State, C, Q>; readonly older: Older }
  /** The code of this version, which a later version runs until its upgrade is finalized. */
  readonly program: TypedProgram<State, C>
  /**
   * Starts a replica in this process, and resolves once it has joined the group. It waits for the
   * other replicas as long as necessary, unless you abort it with the `signal` option.
   *
   * The promise rejects if the options are invalid, if the address or the data directory is
   * unusable, or if the definition lacks the version or the shape of the group's state.
   */
  readonly start: (options: StartOptions) => Promise<Replica<State | Older["state"], C, Q, Older>>
  /**
   * Creates a remote client, which calls the service from a process that is not a replica. The
   * client connects on its first call.
   *
   * @throws TypeError if the options are invalid
   */
  readonly connect: (options: ConnectOptions) => ServiceClient<State | Older["state"], C, Q, Older>
}

/**
 * Defines a replicated service: an initial state, and the commands that change it. Nothing runs
 * until you call `start`. A command resolves once a quorum of replicas has persisted it.
 *
 * @throws TypeError if `version` or `idempotencyKeyTtlMs` is invalid, if only one of `previous` and
 * `migrate` is set, or if `previous` is not the preceding version of the same service
 * @example
 * ```ts
 * import { replicated } from "quorate-replicated"
 *
 * const counter = replicated({
 *   name: "counter",
 *   state: () => ({ total: 0 }),
 *   commands: { add: (state, amount: number) => (state.total += amount) }
 * })
 *
 * // Start replicas 2 and 3 in other processes, each with its own `id` and `dataDir`.
 * const nodes = ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"]
 * const node = await counter.start({ nodes, id: 1, dataDir: "data-1" })
 *
 * await node.commands.add(2)
 * const total = await node.read((state) => state.total)
 * await node.stop()
 * ```
 */
export const replicated = <
  State,
  C extends Commands<State>,
  Q extends Commands<State> = NoQueries,
  Previous extends ServiceTypes = never,
  Older extends ServiceTypes = never
>(
  definition: Definition<State, C, Q, Previous, Older>
): ReplicatedService<State, C, Q, Previous | Older> => {
  const { name, commands, state: initial, version = 1, migrate, previous } = definition
  const { gauges, idempotencyKeyTtlMs: keyTtlMs = KEY_TTL_MS_DEFAULT } = definition
  const scheduled = (definition.scheduled ?? {}) as Schedules<State>
  checkUpgrade(definition)
  if (!Number.isInteger(keyTtlMs) || keyTtlMs < 1 || keyTtlMs > KEY_TTL_MS_MAX)
    throw new TypeError(
      `invalid idempotencyKeyTtlMs ${keyTtlMs}: expected an integer from 1 to ${KEY_TTL_MS_MAX}`
    )
  const program = {
    version,
    initial,
    dynamic: definition.dynamic,
    queries: definition.queries,
    migrate,
    scheduled,
    gauges,
    keyTtlMs,
    errors: declareErrors(name, definition.errors),
    commands: guardScheduled(commands, scheduled) as C,
    previous: previous?.program
  }
  const join = async (
    options: ReturnType<typeof withEnvironment>,
    log: Log,
    { observe }: CommandTelemetry,
    platform: Platform,
    context: Context.Context<never>
  ): Promise<RunningReplica<State>> => {
    const guarded = { ...program, guard: platform.guard, observe }
    const tls = Context.get(context, ReplicaTls)
    const { nodes = "127.0.0.1:7100", id = 1, stateBytesMax, listen, dataDir, signal } = options
    const addresses = parseNodes(nodes)
    const address = addresses[Number(id) - 1]
    if (address === undefined)
      throw new TypeError(
        `invalid id ${id}: expected an integer from 1 to ${addresses.length}; ` +
          "to add a replica, first add its address to the nodes (in Kubernetes: helm upgrade)"
      )
    if (tls === undefined) {
      const isLocal = isLocalGroup(addresses, listen)
      if (!isLocal && options.security !== "plaintext") throw new TypeError(INSECURE_MESSAGE)
      const actor = isLocal ? "any process on this machine" : "anyone with network access"
      const line = `no secret or certificates: ${actor} can read the state and impersonate a client`
      if (isLocal) log.info(line, { reason: "plaintext_local" })
      else log.warn(line, { reason: "plaintext" })
    }
    const settings = {
      template: makeTemplate({ name, faults: "crash", durable: true, stateBytesMax }, addresses),
      address,
      listen,
      dataDir,
      limits: parseLimits(options.limits),
      tls,
      canBootstrap: options.bootstrap ?? addresses.every(isLoopback),
      program: "quorate-replicated",
      services: [Inspection, Upgrades],
      ports: platform,
      report: log.warn,
      signal
    }
    return startMember(settings, (member) => {
      checkStateLimit(options, member.identity.group, log)
      return joinGroup(guarded, member, context, log)
    })
  }
  return {
    definition,
    program,
    start: async ({ platform = makeNodePlatform(), ...userOptions }: InternalStartOptions) => {
      const configured = withEnvironment(userOptions, platform.environment)
      const options = { ...configured, listen: await resolveListenPort(configured.listen) }
      checkTls(options)
      const secret = resolveSecret(options, platform)
      // Start the metrics server first, so that a replica answers health checks while it waits.
      const { metrics, tls, id = 1, signal } = options
      const source = { service: name, replica: Number(id) }
      const log = makeLog(options.logger, source)
      const telemetry = new CommandTelemetry(source, listCommands(program), platform.loadTracer?.())
      await telemetry.loading
      const registry = new Telemetry.Metrics()
      registry.add(telemetry.readMetrics)
      signal?.throwIfAborted()
      const startup = new Startup(log.warn, signal)
      const observers = Layer.mergeAll(
        Layer.succeed(CurrentStartup, startup),
        metrics === undefined ? Layer.empty : Metrics.layerPrometheus({ listen: metrics })
      ).pipe(Layer.provideMerge(Telemetry.layerMetrics(registry)))
      const logName = `replica ${id}`
      const secretLayer = secret === undefined ? Layer.empty : layerSecret(secret, logName)
      const securityLayer = tls === undefined ? secretLayer : layerTls(tls, logName)
      const runtime = ManagedRuntime.make(
        Layer.provideMerge(securityLayer, observers).pipe(
          Layer.provideMerge(Logger.layer([startup.logger, makeNodeLogger(log)]))
        )
      )
      const running = await runtime
        .context()
        .then((context) => join(options, log, telemetry, platform, context))
        .catch(async (error) => {
          await runtime.dispose()
          signal?.throwIfAborted()
          throw error
        })
      running.stopped.catch(() => {}).then(() => runtime.dispose())
      const { replica, stopping } = running
      if (hasSchedules(program)) void runScheduler(replica, stopping, log.error)
      return makeReplica(running, telemetry, registry)
    },
    connect: (options) => connectService(name, program, options)
  }
}

/**
 * Resolves port 0 to a free port, by binding a port and releasing it. The OS rotates through its
 * free ports, so another process is unlikely to take this port before the replica binds it.
 */
const resolveListenPort = async (listen: string | undefined): Promise<string | undefined> => {
  if (listen === undefined || !listen.endsWith(":0")) return listen
  const { host } = splitHostPort(listen)
  const server = createServer().listen({ host, port: 0 })
  await once(server, "listening")
  const { port } = server.address() as AddressInfo
  await new Promise((closed) => server.close(closed))
  return listen.replace(/0$/, `${port}`)
}

/** Warns if `stateBytesMax` differs from the limit that the group fixed at its bootstrap. */
const checkStateLimit = ({ stateBytesMax }: StartOptions, group: GroupConfig, log: Log): void => {
  const actual = group.stateBytesMax ?? LIMITS.stateBytesMax
  if (stateBytesMax === undefined || stateBytesMax === actual) return
  const hint = "to change it, take a backup and run quorate-replicated restore --state-bytes-max"
  log.warn(`ignoring stateBytesMax ${stateBytesMax}: the group's limit is ${actual}; ${hint}`)
}

const checkTls = ({ tls }: StartOptions): void => {
  if (tls === undefined) return
  // Despite the types, a caller may pass an environment variable that is unset.
  const missing = (["ca", "cert", "key"] as const).find((file) => !tls[file])
  if (missing !== undefined)
    throw new TypeError(`missing "tls.${missing}": expected the path of a PEM file`)
}

const INSECURE_MESSAGE =
  'missing "secret": any client that can reach these addresses could modify the state; set ' +
  'the same "secret" on every replica (generate it with openssl rand -hex 32), configure ' +
  '"tls", or set security: "plaintext" on a trusted network'

/** Returns the shared secret, if any. An unset variable may yield "", which counts as no secret. */
const resolveSecret = (
  { secret, tls, security }: StartOptions,
  { environment }: Platform
): string | undefined => {
  const resolved = secret || (tls ? undefined : readSecretFromEnv(environment))
  const conflicting = [
    resolved && (secret ? '"secret"' : "QUORATE_SECRET"),
    tls && '"tls"',
    security && '"security"'
  ].filter(Boolean)
  if (conflicting.length < 2) return resolved
  throw new TypeError(`${conflicting.join(" and ")} are mutually exclusive: set only one of them`)
}

const makeReplica = <State>(
  { replica, staleness, stopping, stop, stopped, finalizeUpgrade }: RunningReplica<State>,
  telemetry: CommandTelemetry,
  registry: Telemetry.Metrics
): Replica<State, any, any, any> => {
  const { program } = replica
  const makeCall: MakeCall = (name) => (input, options) =>
    telemetry.call(name, options?.signal, async (traceparent) => {
      const known = listDefinitions(replica, name)
      const request = checkInput(known, input, options?.idempotencyKey !== undefined)
      return replica.call(name, request, { ...options, traceparent })
    })
  const makeQuery: MakeCall = (name) => (value, options) =>
    telemetry.call(name, options?.signal, async (traceparent) => {
      const { input } = checkInput([], value)
      const request = { ...getVersions(program), name, input, traceparent }
      const outcome = await runQuery(replica, request, options)
      if (outcome.failure !== undefined) throw toError(outcome.failure, program.errors)
      return decodeState(outcome.result)
    })
  const node = {
    stop,
    stopped,
    finalizeUpgrade,
    states: ({ signal }: WaitOptions = {}) => replica.states(signal),
    changes: (options: ChangesOptions = {}) =>
      replica.changes(parseStart(options) ?? replica.position, options.signal),
    whileLeader: (
      job: (signal: AbortSignal, fencingToken: number) => Promise<unknown>,
      { signal = stopping }: WaitOptions = {}
    ) => replica.whileLeader(job, anySignal([stopping, signal]), () => staleness.isStale()),
    read: async <A>(select: (state: State) => A, options?: ReadOptions) => {
      await replica.confirmRead(options)
      return select(replica.state)
    }
  }
  return Object.defineProperties(node, {
    commands: { value: makeCalls(program.commands, makeCall) },
    queries: { value: makeCalls(program.queries ?? {}, makeQuery) },
    "~metrics": { value: () => registry.read() },
    state: { get: () => replica.state },
    version: { get: () => replica.version },
    index: { get: () => replica.index },
    position: { get: () => replica.position },
    stalenessMs: { get: () => staleness.stalenessMs }
  }) as Replica<State, any, any, any>
}
