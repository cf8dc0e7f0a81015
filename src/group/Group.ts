/** The cluster configuration: a group's members, addresses, fault model and security settings. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { GroupConfigError } from "./errors.ts"
import type { GroupConfig, ParsedGroup } from "./groupConfig.ts"
import { type Addresses, parseAddresses } from "./nodeLists.ts"
import { parseGroup } from "./parseGroup.ts"

export { GroupConfigError } from "./errors.ts"
export type { GroupConfig, ParsedGroup, TransportKind } from "./groupConfig.ts"
export { isAddress } from "./groupSchema.ts"
export type { Addresses } from "./nodeLists.ts"
export { parseGroup } from "./parseGroup.ts"

/**
 * The Effect service that provides the validated configuration of a group to a client or a node.
 * Create it with {@link Group.layer}. On Node.js, `NodeGroup.layerFile` from
 * `quorate/platform-node` loads it from a file and also provides a `Transport`.
 *
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { Group } from "quorate"
 *
 * const Local = Group.layer({
 *   group: "demo",
 *   faults: "crash",
 *   durable: false,
 *   nodes: Group.nodes("127.0.0.1:7001, 127.0.0.1:7002, 127.0.0.1:7003")
 * })
 *
 * export const members = Effect.map(Group, ({ system }) => system.members).pipe(
 *   Effect.provide(Local)
 * )
 * ```
 */
export class Group extends Context.Service<Group, ParsedGroup>()("quorate/Group") {
  /**
   * Builds the `nodes` of a {@link GroupConfig} from addresses. The result is validated later, by
   * {@link Group.layer}.
   *
   * @param addresses an array or a comma-separated string of `host:port` addresses, which receive
   * IDs starting at 1, or a map or object keyed by node ID. A string can also specify IDs, as in
   * `1=10.0.0.1:7001, 2=10.0.0.2:7001`.
   */
  static readonly nodes = (addresses: Addresses): GroupConfig["nodes"] => parseAddresses(addresses)

  /**
   * Validates a configuration and provides it as the `Group` service. The layer fails with
   * {@link GroupConfigError} if the configuration is invalid.
   *
   * @param location the configuration's name in error messages, such as a file name; defaults to
   * `"group"`
   */
  static readonly layer = (
    config: GroupConfig,
    location = "group"
  ): Layer.Layer<Group, GroupConfigError> =>
    Layer.effect(
      Group,
      Effect.suspend(() => {
        const group = parseGroup(config, location)
        return group instanceof GroupConfigError
          ? Effect.fail(group)
          : Effect.succeed(Group.of(group))
      })
    )
}
