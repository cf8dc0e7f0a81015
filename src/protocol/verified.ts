/** Types that distinguish the proofs whose signatures have been verified from all others. */

/** Exists only in the type. It is not an interface, so declaration files can spell it out. */
export type VerifiedMark = Readonly<Record<"~quorate/Proof.Verified (see Proof.verify)", true>>

/** `SignedMessage`, `Certificate` or `SignedRequest`, as a Protobuf message or a plain object. */
type AnyProof = { readonly method: number; readonly body: Uint8Array } & (
  | { readonly signature: Uint8Array }
  | { readonly votes: ReadonlyArray<unknown> }
)
/** A user's message can have the same fields as a proof, but nodes do not verify it. */
type IsProof<T> = T extends AnyProof
  ? T extends { readonly $typeName: infer Name }
    ? Name extends `quorate.v1.${string}`
      ? true
      : false
    : true
  : false

/** Includes `true` if `T` can contain a proof. The depth is limited for recursive messages. */
type HasProof<T, Depth extends ReadonlyArray<0> = []> = Depth["length"] extends 8
  ? false
  : T extends Uint8Array
    ? false
    : IsProof<T> extends true
      ? true
      : T extends ReadonlyArray<infer Item>
        ? HasProof<Item, Depth>
        : T extends object
          ? HasProof<T[Exclude<keyof T, "$unknown">], [0, ...Depth]>
          : false

/**
 * A proof whose signatures this node has verified, or a message in which it has verified every
 * proof. For a message that cannot contain proofs, it is the message's own type.
 *
 * Handlers receive only verified messages and records, and directives accept only verified proofs.
 * To use a proof that you decode from bytes, decode it with `Proof.verify`.
 *
 * @example
 * ```ts
 * import type { Proof } from "quorate"
 * import type { Certificate } from "quorate/gen/quorate/v1/proof_pb.js"
 *
 * export interface State {
 *   locked: Proof.Verified<Certificate> | undefined
 * }
 * ```
 */
export type Verified<T> = T extends unknown
  ? IsProof<T> extends true
    ? T & VerifiedMark
    : true extends HasProof<T>
      ? { [Key in keyof T]: Verified<T[Key]> }
      : T
  : never

/** Intersected with an initializer for `T`, it requires the initializer's proofs to be verified. */
export type OnlyVerified<T> = true extends HasProof<T> ? Marks<T> : unknown

type Marks<T> =
  T extends ReadonlyArray<infer Item>
    ? ReadonlyArray<OnlyVerified<Item>>
    : IsProof<T> extends true
      ? VerifiedMark
      : T extends { readonly case: infer Case; readonly value?: infer Value }
        ? { readonly case: Case; readonly value?: OnlyVerified<Value> }
        : T extends object
          ? { readonly [Key in keyof T as ProofKey<T, Key>]?: Marks<T[Key]> | undefined }
          : T

type ProofKey<T, Key extends keyof T> = true extends HasProof<T[Key]> ? Key : never
