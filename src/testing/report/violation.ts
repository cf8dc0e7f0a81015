/**
 * Parses a failure reason to find the property, the call and the nodes that it refers to.
 *
 * A reason is a plain string rather than structured data, because users write the reasons for their
 * own properties. Built-in checks follow a convention: the reason starts with a key of `PROPERTIES`
 * and a colon, and refers to a call as `call N`.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { SimCall } from "../invariants/simCall.ts"
import type { CheckedRun } from "../simulator/run/checkRun.ts"

/** The formal name of each built-in property, keyed by the prefix of its failure reasons. */
const PROPERTIES = new Map([
  ["agreement", "agreement"],
  ["totality", "totality"],
  ["validity", "validity"],
  ["liveness", "liveness"],
  ["replied", "liveness"],
  ["durability", "durability"],
  ["bounded recovery", "bounded recovery"],
  ["not linearizable", "linearizability"],
  ["real time", "real-time order"],
  ["at most once", "at-most-once execution"],
  ["quorum", "quorum intersection"],
  ["hole", "a log without holes"],
  ["state", "equivalence to a sequential execution"],
  ["sequential", "equivalence to a sequential execution"],
  ["two epochs", "isolation of epochs"],
  ["handler error", "handlers do not throw"],
  ["conflicting message", "handlers do not forward conflicting values"],
  ["client defect", "client programs do not throw"],
  ["real I/O", "handlers use only stubs for I/O"],
  ["uncaught exception", "no uncaught exceptions"],
  ["links", "reliable links"],
  ["halt", "correct nodes do not halt"],
  ["penalty", "correct nodes are not penalized"],
  ["P1", "deduplication of votes (guarantee P1)"],
  ["P4", "no equivocation by correct nodes (guarantee P4)"],
  ["P5", "reliable delivery (guarantee P5)"],
  ["P6", "FIFO delivery (guarantee P6)"],
  ["P7", "at-most-once execution (guarantee P7)"],
  ["P8", "bounded memory (guarantee P8)"],
  ["P11", "durability before visibility (guarantee P11)"]
])

export interface Violation {
  readonly property: string
  /** The first line of the reason, without the time and the property. */
  readonly summary: string
  readonly call: SimCall | undefined
  readonly nodes: ReadonlyArray<NodeId>
  /** The indexes of lanes and the calls that the reason names, as `lane/index`. */
  readonly instances: ReadonlyArray<string>
  /** True if the violation is that something never happened. */
  readonly isStall: boolean
}

export const findViolation = ({ run, reason = "", failedProperty }: CheckedRun): Violation => {
  const text = reason.replace(/^at \d+ ms: /, "")
  const prefix = text.split(/[:\n]/, 1)[0]!
  const known = PROPERTIES.get(prefix)
  const summary = (known === undefined ? text : text.slice(prefix.length + 1)).trim()
  const [firstLine = ""] = summary.split("\n", 1)
  const calls = run.epochs.flatMap(({ checkers }) => checkers.calls)
  const nodes = [...firstLine.matchAll(/\bnode (\d+)/g)].map(([, id]) => Number(id))
  const call = findCall(calls, text)
  const indexes = firstLine.match(/\b[a-z][\w.]*\/\d+\b/g) ?? []
  return {
    property: known ?? (failedProperty ? "the test's property" : "the integrity of Quorate itself"),
    summary: firstLine,
    call: indexes.length > 0 ? undefined : call,
    nodes: [...new Set(nodes)],
    instances: indexes.length > 0 ? indexes : [call?.key ?? []].flat(),
    isStall: known === "liveness" || known === "bounded recovery"
  }
}

/** Matches the client and the interval in the output of `formatOperation`. */
const OPERATION = /^ *client (\d+), (?:from )?([\d.]+)(?: to ([\d.]+))? ms: /m

/**
 * Returns the call that a reason refers to. If the reason lists operations, that is the last call
 * of the first operation. Otherwise, it is the first call that the reason mentions by number.
 */
const findCall = (calls: ReadonlyArray<SimCall>, reason: string): SimCall | undefined => {
  const [, client, beganMs, endedMs = "Infinity"] = OPERATION.exec(reason) ?? []
  if (client === undefined) {
    const number = Number(/\bcall (\d+)(?![\w/])/.exec(reason)?.[1])
    return calls.findLast((call) => call.number === number)
  }
  const during = calls.filter(
    (call) =>
      call.client === Number(client) &&
      call.calledMs >= Math.floor(Number(beganMs)) &&
      call.calledMs < Number(endedMs)
  )
  // An operation without a result has no end time, so `during` may include the calls of the same
  // client's later operations. Only the first call certainly belongs to this operation.
  return endedMs === "Infinity" ? during[0] : during.at(-1)
}
