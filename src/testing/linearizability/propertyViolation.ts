/** What a checker reports when a run violates a property, and its text in failure messages. */
import type { NodeId } from "../../base/NodeId.ts"
import type { Operation } from "./operation.ts"

/** The formal name of each property. Labels such as P4 refer to docs/concepts/guarantees.md. */
export const PROPERTIES = {
  agreement: "agreement",
  totality: "totality",
  validity: "validity",
  liveness: "liveness",
  replied: "liveness",
  durability: "durability",
  "bounded recovery": "bounded recovery",
  "not linearizable": "linearizability",
  "real time": "real-time order",
  "at most once": "at-most-once execution",
  quorum: "quorum intersection",
  hole: "a log without holes",
  state: "equivalence to a sequential execution",
  sequential: "equivalence to a sequential execution",
  "two epochs": "isolation of epochs",
  "handler error": "handlers do not throw",
  "conflicting message": "handlers do not forward conflicting values",
  "client defect": "client programs do not throw",
  "real I/O": "handlers use only stubs for I/O",
  "uncaught exception": "no uncaught exceptions",
  links: "reliable links",
  halt: "correct nodes do not halt",
  penalty: "correct nodes are not penalized",
  P1: "deduplication of votes (guarantee P1)",
  P4: "no equivocation by correct nodes (guarantee P4)",
  P5: "reliable delivery (guarantee P5)",
  P6: "FIFO delivery (guarantee P6)",
  P7: "at-most-once execution (guarantee P7)",
  P8: "bounded memory (guarantee P8)",
  P11: "durability before visibility (guarantee P11)",
  membership: "one configuration per epoch",
  internal: "the integrity of Quorate itself",
  test: "the test's property",
  "test liveness": "the test's property"
}

export interface Violation {
  readonly property: keyof typeof PROPERTIES
  /** Describes the violation to the user. Programs read the other fields instead. */
  readonly detail: string
  /** Set by `Checkers.fail`. Absent if a test's property rejects the history of a whole run. */
  readonly atMs?: number
  /** The nodes involved, in the order in which `detail` names them. */
  readonly nodes?: ReadonlyArray<NodeId>
  /** The index of a lane, or the call, in which the violation occurred. See `toCallKey`. */
  readonly instance?: string | undefined
  /** The number of the call, for a violation that its client observed. */
  readonly call?: number
  /** The client operation that a property of histories rejects. */
  readonly operation?: Operation | undefined
  /** Two values that should have been equal. */
  readonly values?: readonly [unknown, unknown]
}

/** Ends the run with a violation, unless it already has one. */
export type Fail = (violation: Violation) => void

export const toStall = (detail: string): Violation => ({ property: "liveness", detail })

const UNLABELED: ReadonlyArray<Violation["property"]> = ["internal", "test", "test liveness"]

/** Formats a violation, as in "at 417 ms: P7: node 2 sent two different replies to call 1". */
export const formatReason = ({ property, detail, atMs }: Violation): string => {
  const separator = property === "not linearizable" ? "\n" : ": "
  const text = UNLABELED.includes(property) ? detail : `${property}${separator}${detail}`
  return atMs === undefined ? text : `at ${atMs} ms: ${text}`
}
