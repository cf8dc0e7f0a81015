/** The headers of calls without a link. All but the first describe why a call failed. */
export const HEADER = {
  /** In a request, `true` asks for one node's reply to a `QUORUM` method instead of a quorum's. */
  singleNode: "quorate-single-node",
  /** The error code's name from error.proto, in lowercase. */
  code: "quorate-code",
  /** For a standard client's failed call, whether it took effect: `maybe` or `no`. */
  tookEffect: "quorate-took-effect",
  /** For a standard client's failed call, the number of replies that a result requires. */
  needed: "quorate-replies-needed",
  /** For a standard client's failed call, the number of replies that counted toward a result. */
  received: "quorate-replies-received"
} as const
