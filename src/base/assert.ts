/** A broken promise of our own code: a bug of Quorate, never a user's mistake or a peer's bytes. */
export class InvariantError extends Error {
  override readonly name = "InvariantError"
}

/** @throws InvariantError with the broken promise if `condition` does not hold */
export function assert(condition: unknown, promise = "an invariant"): asserts condition {
  if (!condition) throw new InvariantError(promise)
}

/** For branches that the types rule out. */
export const unreachable = (value: never): never => {
  throw new InvariantError(`unreachable: ${JSON.stringify(value)}`)
}
