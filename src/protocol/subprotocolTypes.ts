/** The types that subprotocols add to their parent's handlers. */
import type { Message } from "@bufbuild/protobuf"
import type { Directive } from "../server/engine/types/directive.ts"
import type { Certificate, SignedMessage } from "../wire/messages/signedMessage.ts"
import type { Init } from "./method.ts"
import type { OnlyVerified, Verified } from "./verified.ts"

/**
 * A protocol that is prepared to run inside another protocol, as returned by `subprotocol`.
 *
 * @typeParam Key the type of an instance's key
 * @typeParam In the message type of an instance's input
 * @typeParam Out the message type of an instance's output
 */
export interface Subprotocol<Key, In extends Message, Out extends Message> {
  /** Carries the types. This property exists only at the type level. */
  readonly "~quorate/Subprotocol": { readonly key: Key; readonly input: In; readonly output: Out }
}
export interface Subprotocols {
  readonly [name: string]: Subprotocol<unknown, Message, Message>
}
export type PartsOf<S extends Subprotocols[string]> = S["~quorate/Subprotocol"]

/**
 * The context properties of a protocol that declares `subprotocols`.
 * @inline
 */
export interface HasSubprotocols<Subs extends Subprotocols> extends HasProofOf {
  /**
   * Gives an instance this node's input: `start.NAME(key, input)`. The handler must return the
   * directive. Only the first input counts, even across restarts. The step is invalid if the key is
   * invalid, or if its index is above the lane's window.
   */
  readonly start: {
    readonly [Name in keyof Subs]: (
      key: PartsOf<Subs[Name]>["key"],
      input: Init<PartsOf<Subs[Name]>["input"]> & OnlyVerified<PartsOf<Subs[Name]>["input"]>
    ) => Directive
  }
  /**
   * Returns an instance's output on this node: `outputs.NAME(key)`. The result is `undefined` until
   * the instance has an output, and again once it is discarded. A handler that returns `wait` runs
   * again when an instance has an output.
   */
  readonly outputs: {
    readonly [Name in keyof Subs]: (
      key: PartsOf<Subs[Name]>["key"]
    ) => Verified<PartsOf<Subs[Name]>["output"]> | undefined
  }
}

/** @inline */
export interface HasProofOf {
  /**
   * Checks that a proof, such as a certificate in an instance's output, was made by the instance
   * with this key. Returns it in the form that `Proof.read` and `Proof.agreed` accept for the
   * subprotocol's service, or `undefined` if it belongs to anything else. Do not send that form.
   */
  readonly proofOf: <Key, P extends Certificate | SignedMessage>(
    subprotocol: Subprotocol<Key, Message, Message>,
    key: NoInfer<Key>,
    proof: P | undefined
  ) => P | undefined
}

/**
 * The additional context of the handler for a subprotocol's output.
 * @inline
 */
export interface HasOutput<S extends Subprotocols[string]> {
  /** The key of the instance that produced the output. */
  readonly key: PartsOf<S>["key"]
  /** The instance's output, which is the reply of the subprotocol's call. */
  readonly output: Verified<PartsOf<S>["output"]>
}
