/** The stand-ins for the services that a protocol's handlers require. */
import type * as Layer from "effect/Layer"
import type { NodeId } from "../base/NodeId.ts"

/**
 * Creates one node's services.
 * @inline
 */
export type Stubs<Provided = never, State = unknown> = (node: NodeId) => {
  /** Provides the services. It is built again whenever the node restarts. */
  readonly layer: Layer.Layer<Provided, unknown>
  /** What the services store, such as a database's rows. Properties read it from `run.stubs`. */
  readonly state?: State
}
