/** Detects a policy in place of a call's options, which JavaScript callers can pass unchecked. */

/** Returns true for a policy, and for an uncalled policy constructor such as `Quorum.all`. */
export const isPolicy = (options: unknown): boolean =>
  typeof options === "function" ||
  typeof (options as { readonly start?: unknown } | undefined)?.start === "function"

export const MISPLACED_POLICY =
  "invalid options: expected an object such as { policy: Quorum.majority() }, but got a policy"
