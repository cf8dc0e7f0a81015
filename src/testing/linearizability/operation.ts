/** One operation of a client, as plain data. A history is a list of them. */
export interface Operation<I = unknown, O = unknown> {
  readonly client: number | string
  /** What the client did, for example "put". */
  readonly name: string
  readonly input: I
  /** Operation A is before B if A.endedMs < B.beganMs. Otherwise the two overlap. */
  readonly beganMs: number
  readonly endedMs: number
  readonly outcome: Outcome<O>
}

export type Outcome<O = unknown> =
  | { readonly kind: "ok"; readonly output: O }
  /** The operation took no effect. */
  | { readonly kind: "failed"; readonly error: string }
  /** It may take effect at any time after `beganMs`, or never. */
  | { readonly kind: "unknown"; readonly error: string }
