/** The typed API for running a protocol inside another protocol. */
import type { Message } from "@bufbuild/protobuf"
import { compose } from "../server/engine/subprotocols/compose.ts"
import type { KeyFields } from "../server/engine/subprotocols/embedding.ts"
import type { GroupView } from "../server/engine/types/protocol.ts"
import type { Input, KeyOf, MethodsOf, Output } from "./method.ts"
import type { Parameterized, Protocol } from "./protocol.ts"
import type { HasProofOf, Subprotocol } from "./subprotocolTypes.ts"

/**
 * Options for {@link subprotocol}.
 * @inline
 */
interface SubprotocolOptions<Call, Fields, Replaced, Outer> {
  /** The `MULTIPARTY` method whose request is an instance's input, and whose reply its output. */
  readonly call: Call
  /**
   * The fields that identify an instance, such as `{ proposer: "member" }`, or `{}` for a single
   * instance. If the parent declares lanes, exactly one field is an index in one of them, as in
   * `{ epoch: { lane: "epochs" } }`. Otherwise, each of the parent's calls has its own instances.
   * In a `perMember` lane, exactly one field is `"member"`, and selects the sequence.
   */
  readonly key: Fields
  /**
   * Replaces some of the protocol's `parameters` for one instance, such as a broadcast's dealer. It
   * must be pure, so that all nodes agree on the result. Its second argument is the parent's
   * own parameters, whose type you must annotate.
   */
  readonly parameters?: (
    instance: Omit<GroupView, "parameters"> &
      HasProofOf & {
        /** The instance's key. */
        readonly key: { readonly [Field in keyof Fields]: number }
      },
    parent: Outer
  ) => Replaced
}

/** @inline */
interface WithoutEffects {
  readonly "~quorate/Effects"?: "in a subprotocol, do I/O in the parent's call handler or apply"
}

/**
 * Prepares a protocol to run inside another protocol, its *parent*. List the result in the parent's
 * `subprotocols`. The parent's handlers then give an instance its input with `start.NAME(key,
 * input)`, and read its output with `outputs.NAME(key)` or in a handler called `NAME`.
 *
 * Each instance behaves like a new group that receives one call. It has its own state, timers,
 * certificates and coins, and takes part in the protocol even before it has an input. It is
 * durable, and is discarded when the parent's call or index finishes.
 *
 * The parent's definition is invalid if the protocol has a state machine, `lookup`, a signed
 * request, or a lane that sets `manualWatermark`, `grows` or `perMember`. Its handlers must not
 * return an Effect or `refuse`, and `fail` has the effect of an exception in the parent's handler.
 *
 * @source Cachin, Guerraoui and Rodrigues, Introduction to Reliable and Secure Distributed
 * Programming, 2nd edition, 2011, section 1.4
 * @example
 * ```ts
 * import { subprotocol } from "quorate"
 * import { AvidNode } from "quorate/blocks"
 *
 * // One reliable broadcast for each member, which is its dealer.
 * export const broadcast = subprotocol(AvidNode, {
 *   call: "disperse",
 *   key: { proposer: "member" },
 *   parameters: ({ key }) => ({ dealer: key.proposer })
 * })
 * ```
 */
export const subprotocol = <
  Self,
  Call extends KeyOf<MethodsOf<Self>, "multiparty"> & string,
  const Fields extends KeyFields,
  Params = {},
  Outer = unknown,
  Replaced extends Partial<Params> & { [Name in Exclude<keyof Replaced, keyof Params>]: never } = {}
>(
  protocol: Protocol<Self, never> & Partial<Parameterized<Params>> & WithoutEffects,
  options: SubprotocolOptions<Call, Fields, Replaced, Outer>
): Subprotocol<
  { readonly [Field in keyof Fields]: number },
  Extract<Input<MethodsOf<Self>, Call>, Message>,
  Extract<Output<MethodsOf<Self>, Call>, Message>
> => {
  const compiled = {
    ...options,
    // The parent calls this function, so that programs without subprotocols do not bundle it.
    compose,
    get spec() {
      return protocol.spec
    }
  }
  return compiled as never
}
