/** A service's implementation, in the form that nodes and simulations accept. */
import type { DescService } from "@bufbuild/protobuf"
import type * as Context from "effect/Context"
import type { CallPort } from "../client/callTypes.ts"
import type { ProtocolSpec } from "../server/engine/types/protocol.ts"

/**
 * The server-side implementation of a service, as returned by the service's `protocol` function.
 * Run it with `Replica.layer` from `quorate/runtime`, or simulate it with `quorate/testing`.
 *
 * @typeParam Self the service class
 * @typeParam R the Effect services that the handlers require
 * @example
 * ```ts
 * import type { Protocol } from "quorate"
 * import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * // Bracha's reliable broadcast.
 * export const Bracha: Protocol<ReliableBroadcast, never> = ReliableBroadcast.protocol({
 *   broadcast: ({ message, forward }) => forward.echo(message),
 *   echo: { agreed: ({ votes, forward }) => forward.ready(votes.value) },
 *   ready: {
 *     agreed: {
 *       oneCorrect: ({ votes, forward }) => forward.ready(votes.value),
 *       quorum: ({ votes, reply }) => reply({ text: votes.value.text })
 *     }
 *   }
 * })
 * ```
 */
export interface Protocol<in out Self, out R> {
  /** Internal to Quorate. Do not use this property. */
  readonly "~quorate/Protocol": {
    readonly self: (self: Self) => Self
    readonly requirements: () => R
    /** Creates a client that makes its calls through `port`. */
    readonly client: (port: CallPort) => Context.Context<never>
  }
  /** The Protobuf descriptor of the service. */
  readonly descriptor: DescService
  /**
   * The compiled protocol, which is built on first access.
   *
   * @throws ProtocolDefinitionError if the definition is invalid
   */
  readonly spec: ProtocolSpec
}

/** Adds the type of its `parameters` to a protocol that declares them. */
export type Parameterized<Params> = {
  /** Carries the type. This property exists only at the type level. */
  readonly "~quorate/Parameters": Params
}
