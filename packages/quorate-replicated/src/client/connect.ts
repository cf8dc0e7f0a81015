/** Creates remote clients: validates the options and exposes the commands. */

import { checkInput } from "../command.ts"
import { CommandTelemetry } from "../commandTelemetry.ts"
import {
  type Calls,
  type CommandEvent,
  type MakeCall,
  makeCalls,
  type ServiceTypes
} from "../commandTypes.ts"
import { declareErrors, RejectedError } from "../errors.ts"
import { checkKeyFormat } from "../idempotency.ts"
import {
  type DialTls,
  isLoopback,
  parseClientKey,
  parseNodes,
  readTls,
  TLS_RELOAD_MS
} from "../internal/node.ts"
import type { MetricsSource } from "../metrics.ts"
import { loadTracer } from "../openTelemetry.ts"
import { parseStart } from "../position.ts"
import type { CallOptions } from "../replica.ts"
import type { ChangesOptions, ReadOptions } from "../signals.ts"
import { findCommand, getVersions, type Program, type Versions } from "../versions.ts"
import { Channel, type Dial } from "./channel.ts"
import type { ConnectOptions, ServiceIdentity } from "./connectOptions.ts"
import { RemoteClient } from "./remoteClient.ts"

/** A client of a service, which `connect` returns. It has no copy of the state. */
export interface ServiceClient<
  State,
  C,
  Q = Record<never, never>,
  Older extends ServiceTypes = never
> extends MetricsSource {
  /**
   * The service's commands, as methods with the signature `(input, options?) => Promise<result>`.
   * The client retries a call at other replicas until its timeout, and the command executes at most
   * once. A call rejects with `RejectedError` if it had no effect, and otherwise with
   * `OutcomeUnknownError`.
   */
  readonly commands: Calls<C, Older["commands"], Omit<CallOptions, "fencingToken">>
  /**
   * The service's queries, as methods like those of `commands`. A query reflects every command that
   * was acknowledged before it, and rejects with `OutcomeUnknownError` if it times out.
   */
  readonly queries: Calls<Q, Older["queries"], ReadOptions>
  /**
   * Yields each committed command and its result, in log order, and resumes automatically after a
   * failure. If the feed cannot continue from a position, it yields the whole state as a `reset`
   * event. The iteration ends when `signal` aborts or the client is closed.
   *
   * @throws RejectedError if the group rejects the client or its version, or if 64 feeds are open
   */
  readonly changes: (
    options?: ChangesOptions
  ) => AsyncGenerator<CommandEvent<State, C | Older["commands"]>, void>
  /** Closes the connections and ends the feeds. Pending calls fail with `OutcomeUnknownError`. */
  readonly close: () => Promise<void>
}

/**
 * Creates a remote client from a service's type alone, so that the calling process does not load
 * the service's code. The replicas validate the input. If you can import the service itself, call
 * its `connect` method instead.
 *
 * @typeParam Service the type of the service, as in `typeof counter`
 * @throws TypeError if the options are invalid
 * @example
 * ```ts
 * import { connect, replicated } from "quorate-replicated"
 *
 * // In the caller's project, use `import type { counter } from "./counter.ts"` instead.
 * const counter = replicated({
 *   name: "counter",
 *   state: () => ({ total: 0 }),
 *   commands: { add: (state, amount: number) => (state.total += amount) }
 * })
 *
 * const client = connect<typeof counter>({ name: "counter", nodes: "127.0.0.1:7101" })
 * const total = await client.commands.add(2)
 * await client.close()
 * ```
 */
export const connect = <Service extends { readonly connect: (options: never) => unknown }>(
  options: ServiceIdentity & ConnectOptions
): ReturnType<Service["connect"]> => {
  const { name, errors, versions = [1] } = options
  if (typeof name !== "string") throw new TypeError('missing "name": set it to the service\'s name')
  const [oldestVersion = 0] = versions
  if (oldestVersion < 1 || versions.some((version, i) => version !== (oldestVersion >>> 0) + i))
    throw new TypeError('invalid "versions": expected consecutive versions, such as [1, 2]')
  const caller = { oldestVersion, version: versions.at(-1)!, errors: declareErrors(name, errors) }
  return openClient(name, caller, options) as ReturnType<Service["connect"]>
}

/** Implements the `connect` method of a service. */
export const connectService = (name: string, program: Program<any>, options: ConnectOptions) =>
  openClient(name, { ...getVersions(program), errors: program.errors }, options, program)

/** Only the simulator sets `dial`. */
export type InternalConnectOptions = ConnectOptions & { readonly dial?: Dial }

/** @param program is absent if the caller has only the service's type */
const openClient = (
  service: string,
  { errors, ...versions }: Versions & Pick<Program<any>, "errors">,
  options: InternalConnectOptions,
  program?: Program<any>
): ServiceClient<any, any, any, any> => {
  const client = new RemoteClient(openChannel(service, versions, options), errors)
  const names = Object.keys({ ...program?.commands, ...program?.queries })
  const telemetry = new CommandTelemetry(
    { service },
    names,
    options.dial ? undefined : loadTracer()
  )
  const makeCall =
    (isQuery: boolean): MakeCall =>
    (name) =>
    (input, call) =>
      telemetry.call(name, call?.signal, async (traceparent) => {
        if (call?.fencingToken !== undefined)
          throw new RejectedError("a remote client cannot use a fencing token", "permission_denied")
        const known = isQuery ? [] : listAllDefinitions(program, name)
        const hasKey = call?.idempotencyKey !== undefined
        const request = { ...checkInput(known, input, hasKey), name, isQuery }
        if (hasKey) checkKeyFormat(call.idempotencyKey)
        return client.call(request, { ...call, traceparent })
      })
  const methods = {
    changes: (feed: ChangesOptions = {}) => client.changes(parseStart(feed), feed.signal),
    close: () => client.close()
  }
  // The properties are not enumerable, because `JSON.stringify` would call a `toJSON` command.
  return Object.defineProperties(methods, {
    commands: { value: makeCalls(program?.commands, makeCall(false)) },
    queries: { value: makeCalls(program && (program.queries ?? {}), makeCall(true)) },
    "~metrics": { value: telemetry.readMetrics }
  }) as ServiceClient<any, any, any, any>
}

/** A client does not know which version is active, so its input may be valid for any of them. */
const listAllDefinitions = (program: Program<any> | undefined, name: string): Array<object> =>
  program === undefined
    ? []
    : [findCommand(program, name) ?? [], listAllDefinitions(program.previous, name)].flat()

const openChannel = (
  service: string,
  versions: Versions,
  options: InternalConnectOptions
): Channel => {
  // Despite the types, a caller may pass an environment variable that is unset.
  const addresses = parseNodes(options.nodes ?? [])
  if (addresses.length === 0) throw new TypeError('invalid "nodes": expected at least one address')
  const getTls = loadCredential(options, addresses)
  return new Channel({ service, versions, addresses, getTls, dial: options.dial })
}

const loadCredential = (
  { clientKey, tls, security }: ConnectOptions,
  addresses: ReadonlyArray<string>
): (() => DialTls | undefined) => {
  if ([clientKey, tls, security].filter(Boolean).length > 1)
    throw new TypeError('"clientKey", "tls" and "security" are mutually exclusive: set only one')
  if (tls !== undefined) return loadCertificates(tls)
  const text = security ? undefined : (clientKey || process.env["QUORATE_CLIENT_KEY"])?.trim()
  const hint = "print the key with: npx quorate-replicated client-key"
  if (text) {
    // This also rejects the replicas' secret, which would let the client act as a replica.
    if (!/^client-[0-9a-f]{64}$/.test(text)) throw new TypeError(`invalid "clientKey": ${hint}`)
    const dial = { shared: parseClientKey(text) }
    return () => dial
  }
  if (security === "plaintext" || addresses.every(isLoopback)) return () => undefined
  throw new TypeError(`missing "clientKey", "tls" or security: "plaintext"; ${hint}`)
}

/** Returns a function that rereads the files periodically, to pick up renewed certificates. */
const loadCertificates = (files: NonNullable<ConnectOptions["tls"]>): (() => DialTls) => {
  const missing = (["ca", "cert", "key"] as const).find((file) => !files[file])
  if (missing !== undefined)
    throw new TypeError(`missing "tls.${missing}": expected the path of a PEM file`)
  const read = (): DialTls => readTls({ dial: files }, Date.now()).dial!
  const dial = read()
  let readAtMs = performance.now()
  return () => {
    if (performance.now() - readAtMs < TLS_RELOAD_MS) return dial
    try {
      Object.assign(dial, read())
      readAtMs = performance.now()
    } catch {
      // A renewal may have written only one file so far, so keep the previous contents for now.
    }
    return dial
  }
}
