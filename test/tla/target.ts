/** The interface between the trace validator and the protocols that it checks. */

/** A protocol whose runs can be validated against a TLA+ specification. */
export interface TlaTarget {
  /** Describes what a node does wrong when the bug is injected. */
  readonly bug: string
  /** Runs the protocol, and returns the definitions for the TLA+ module `Recorded`. */
  readonly recorded: (seeds: ReadonlyArray<number>, hasBug: boolean) => string
}
