/** Connects the key-value store's client to a cluster. */
import * as Layer from "effect/Layer"
import { Cluster, NodeGroup } from "quorate/platform-node"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"

/**
 * Provides the services that the client's Effects require. The layer fails with `GroupConfigError`
 * if the group file, a key or a TLS file is unreadable or invalid.
 *
 * @param groupFile the path of the group file. Without one, the layer connects to the cluster in
 * `QUORATE_NODES`, as `Cluster.layerClient` does, and uses only the option `key`.
 * @param options the client's private key, TLS files and discovery, as for `NodeGroup.layerFile`
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import * as Kv from "quorate/paxos/kv"
 *
 * const program = Effect.gen(function* () {
 *   yield* Kv.submit(Kv.put("users/ann", "admin"))
 *   return yield* Kv.readText("users/ann")
 * })
 *
 * const role = await Effect.runPromise(Effect.provide(program, Kv.layer("group.json")))
 * ```
 */
export const layer = (groupFile?: string, options?: NodeGroup.FileOptions) =>
  Paxos.layer.pipe(
    Layer.provideMerge(
      groupFile === undefined
        ? Cluster.layerClient({ name: "kv", faults: "crash", key: options?.key })
        : NodeGroup.layerFile(groupFile, options)
    )
  )
