/**
 * Implements the service classes that generated code extends. Their types are in Service.ts. Start
 * here to read src/runtime, because a service class leads to both the client and the server.
 *
 * The pure core (src/client, src/server and src/link) makes all decisions but performs no I/O.
 * src/runtime supplies it with clocks, timers and connections, and wraps it in a typed API of
 * Effect layers:
 *
 * - group/ parses the group file into the `Group` service, and decides who may connect.
 * - transport/ defines the `Transport` service, which opens connections. It also schedules turns
 *   and ticks. src/platform-node implements `Transport` with sockets.
 * - protocol/ is the API for protocol authors. A service's `protocol` function compiles typed
 *   handlers and Protobuf descriptors into the untyped `ProtocolSpec` that the engine runs.
 * - client/ implements a service's `layer`. A method call passes through callFunctions.ts and
 *   `GroupClient` to the `EpochClient` of the current epoch, and from there to the call table in
 *   src/client.
 * - host/ implements `Replica.layer`, which runs compiled protocols as a node. `ReplicaEpochs`
 *   keeps one `EpochRuntime` per epoch, and a `HostBinding` attaches each runtime to the `Host`,
 *   which owns the links and drives the turns.
 * - telemetry/ attaches logs, metrics and traces to clients and nodes.
 *
 * Effect manages configuration, resource lifetimes and application code. Messages travel through
 * plain callbacks instead, so that the per-message path does not pay for fibers.
 */
import type { DescService } from "@bufbuild/protobuf"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import type { CallPort } from "../client/callTypes.ts"
import { watchNodes } from "../client/effect/nodeChanges.ts"
import { Group } from "../group/Group.ts"
import { type AnyHandlers, type AnyStateful, compileProtocol } from "../protocol/compileProtocol.ts"
import type { ProtocolSpec } from "../server/engine/types/protocol.ts"
import { getCallPort, makeClient } from "./client/callFunctions.ts"
import { ClientLinks } from "./client/clientLinks.ts"
import { makeMockPort } from "./client/mockClient.ts"

/** Creates a service class. It is curried so that callers can write `make<Self, M, C>()(desc)`. */
export const make = () => (descriptor: DescService) => makeClass(descriptor, undefined)

const identity = <A>(value: A): A => value

const makeProtocol = (
  descriptor: DescService,
  client: (port: CallPort) => Context.Context<never>,
  args: ReadonlyArray<unknown>
): object => {
  const [stateful, handlers] = args.length > 1 ? args : [undefined, args[0]]
  let spec: ProtocolSpec | undefined
  return {
    "~quorate/Protocol": { self: identity, requirements: identity, client },
    descriptor,
    /**
     * Compiles the protocol on first use. Protocols are usually defined while modules load, before
     * `runMain` has started. A definition error thrown at that point would crash the process with
     * a stack trace, whereas `runMain` prints it as one line.
     */
    get spec(): ProtocolSpec {
      spec ??= compileProtocol(
        descriptor,
        handlers as AnyHandlers,
        stateful as AnyStateful | undefined
      )
      return spec
    }
  }
}

const makeClass = (descriptor: DescService, name: string | undefined): object => {
  const key = `quorate/${descriptor.typeName}${name === undefined ? "" : `@${name}`}`
  const Tag = Context.Service<object, object>()(key) as any
  // Effect compares context keys as strings, so each name must map to a single class.
  const namedClasses = new Map<string, object>()
  Tag.descriptor = descriptor
  const client = (port: CallPort) => Context.make(Tag, makeClient(descriptor, port))
  Tag.protocol = (...args: ReadonlyArray<unknown>) => makeProtocol(descriptor, client, args)
  Tag.layer = Layer.effect(
    Tag,
    Effect.map(ClientLinks, (port) => makeClient(descriptor, port))
  ).pipe(Layer.provide(Layer.unwrap(Effect.map(Group, getLinksLayer))))
  Tag.nodes = Effect.map(Tag, (client: object) => getCallPort(client).nodes())
  Tag.nodeChanges = Stream.unwrap(
    Effect.map(Tag, (client: object) => watchNodes(getCallPort(client)))
  )
  Tag.mock = (nodes: any, options?: any) =>
    Layer.succeed(Tag, makeClient(descriptor, makeMockPort(descriptor, nodes, options)))
  Tag.named = (alias: string) => {
    const namedClass = namedClasses.get(alias) ?? makeClass(descriptor, alias)
    namedClasses.set(alias, namedClass)
    return namedClass
  }
  return Tag
}

// Effect builds each layer object only once, regardless of the services that are provided to it. If
// all clients used `ClientLinks.layer` directly, a client of a second group would receive the first
// group's links. Each group therefore has its own layer object, which all of its clients share.
const linksByGroup = new WeakMap<object, typeof ClientLinks.layer>()
const getLinksLayer = (group: object): typeof ClientLinks.layer => {
  let links = linksByGroup.get(group)
  if (links === undefined) {
    links = Layer.fromBuildMemo((_, scope) =>
      Layer.buildWithMemoMap(ClientLinks.layer, Layer.makeMemoMapUnsafe(), scope)
    )
    linksByGroup.set(group, links)
  }
  return links
}
