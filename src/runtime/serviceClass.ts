/** Makes service classes. Service.ts has their types. */
import type { DescService } from "@bufbuild/protobuf"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import type { CallPort } from "../client/callTypes.ts"
import { watchNodes } from "../client/effect/nodeChanges.ts"
import type { ProtocolSpec } from "../server/types/protocol.ts"
import { getCallPort, makeClient } from "./client/callFunctions.ts"
import { ClientLinks } from "./client/clientLinks.ts"
import { makeMockPort } from "./client/mockClient.ts"
import { Group } from "./group/Group.ts"
import { type AnyHandlers, type AnyStateful, compileProtocol } from "./protocol/compileProtocol.ts"

/** Called as `make<Self, M, C>()(descriptor)`. */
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
    /** Compiled on first use: an error while modules load could not be printed as one line. */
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
  // Context compares keys by their text. So there is one class per name.
  const others = new Map<string, object>()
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
  Tag.named = (second: string) => {
    const other = others.get(second) ?? makeClass(descriptor, second)
    others.set(second, other)
    return other
  }
  return Tag
}

// Effect builds a layer object once per program, whatever is provided to it. The clients of one
// group share its links, and those of another group must not. So there is a layer object per group.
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
