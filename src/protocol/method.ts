/** Type-level descriptions of a service's methods, as emitted by `protoc-gen-quorate`. */

import type { DescService, Message, MessageInitShape } from "@bufbuild/protobuf"
import type { GenMessage } from "@bufbuild/protobuf/codegenv2"
import type { Verified } from "./verified.ts"

/**
 * Describes a `MULTIPARTY` method in generated code: a call for which the nodes run phases among
 * themselves before they reply.
 */
export interface Multiparty<I extends Message, O extends Message, Forwards extends string> {
  /** The kind of method. */
  readonly call: "multiparty"
  /** The request type. */
  readonly input: I
  /** The response type. */
  readonly output: O
  /** The names of the phases that the method may forward to. */
  readonly forwards: Forwards
}
/** Describes a `PHASE` method in generated code: a message that nodes exchange all-to-all. */
export interface Phase<I extends Message, Forwards extends string, Replies extends string> {
  /** The kind of method. */
  readonly call: "phase"
  /** The phase's message type. */
  readonly input: I
  /** The names of the phases that this phase may forward to. */
  readonly forwards: Forwards
  /** The names of the client methods that this phase can reply to. */
  readonly replies: Replies
}
/** Describes an `RPC` or `QUORUM` method in generated code. Each node replies independently. */
export interface Unary<I extends Message, O extends Message> {
  /** The kind of method. */
  readonly call: "unary"
  /** The request type. */
  readonly input: I
  /** The response type. */
  readonly output: O
}
/** Describes a server-streaming `RPC` or `QUORUM` method in generated code. */
export interface Streaming<I extends Message, O extends Message> {
  /** The kind of method. */
  readonly call: "stream"
  /** The request type. */
  readonly input: I
  /** The type of the stream's items. */
  readonly output: O
}
/** Describes a `UNICAST` or `MULTICAST` method in generated code: a message without a reply. */
export interface OneWay<I extends Message> {
  /** The kind of method. */
  readonly call: "oneway"
  /** The message type. */
  readonly input: I
}

/**
 * An initializer for the Protobuf message `M`: a complete message, or an object with some of its
 * fields. Omitted fields take their default values.
 */
export type Init<M extends Message> = MessageInitShape<GenMessage<M>>

/** The request or message type of method `K` in the method map `M`. */
export type Input<M, K extends keyof M> = M[K] extends { readonly input: infer I } ? I : never
/** {@link Input} as a handler receives it, with its proofs verified. */
export type Received<M, K extends keyof M> = Verified<Input<M, K>>
/** The response type of method `K` in the method map `M`, or `never` if it has no response. */
export type Output<M, K extends keyof M> = M[K] extends { readonly output: infer O } ? O : never
/** An {@link Init | initializer} for the request or message of method `K`. */
export type InputInit<M, K extends keyof M> = M[K] extends {
  readonly input: infer I extends Message
}
  ? Init<I>
  : never
/** An {@link Init | initializer} for the response of method `K`. */
export type OutputInit<M, K> = K extends keyof M
  ? M[K] extends { readonly output: infer O extends Message }
    ? Init<O>
    : never
  : never

/**
 * The names of the methods in `M` whose kind is `Call`: `"multiparty"`, `"phase"`, `"unary"`,
 * `"stream"` or `"oneway"`.
 */
export type KeyOf<M, Call> = {
  [K in keyof M]: M[K] extends { readonly call: Call } ? K : never
}[keyof M]
/** The names of the phases that method `K` may forward to. */
export type ForwardKey<M, K extends keyof M> = M[K] extends { readonly forwards: infer F }
  ? F & keyof M
  : never
/** The names of the client methods that the handler of method `K` can reply to. */
export type ReplyKey<M, K extends keyof M> = M[K] extends { readonly replies: infer R }
  ? R & keyof M
  : K

/** Adds a method that stands for a hook or a subprotocol's output, and may lead to any other. */
export type WithAnyStep<M> = M & {
  readonly "~any": {
    readonly forwards: KeyOf<M, "phase">
    readonly replies: KeyOf<M, "multiparty">
  }
}

/** A generated service class whose methods are `M`. */
export interface ServiceOf<M> {
  /** The Protobuf descriptor of the service. */
  readonly descriptor: DescService
  /** Carries the method types. Do not instantiate the class. */
  new (_: never): { readonly "~quorate/Service": { readonly methods: M } }
}

/** Extracts the method map from a service class, for use as the `M` parameter of other types. */
export type MethodsOf<Self> = Self extends {
  readonly "~quorate/Service": { readonly methods: infer M }
}
  ? M
  : never
