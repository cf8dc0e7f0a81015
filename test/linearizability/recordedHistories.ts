/** Parses the operation histories that other systems' tests have logged, one event per line. */
import { type Model, Models, type Operation, type Outcome } from "quorate/testing"

export interface Format {
  readonly model: Model
  /** Returns `undefined` for a line that does not describe an operation. */
  readonly parse: (line: string) => Event | undefined
}

/** The invocation of an operation by a process, or the completion of its pending operation. */
interface Event {
  readonly process: string
  readonly payload: Pick<Operation, "name" | "input"> | Outcome
}

const ETCD = /^INFO\s+jepsen\.util\s+-\s+(\d+)\s+:(\w+)\s+:(read|write|cas)\s+(\S.*)$/
const KV = /^{:process (\d+), :type :(\w+), :f :(get|put|append), :key (".*"), :value (.*)}$/

/** Matches the lines of client processes. All other lines describe Jepsen's own activity. */
const PROCESS_LINE = /^INFO\s+jepsen\.util\s+-\s+\d|^{:process \d/

/** @param type Jepsen's event type, where `info` means that the outcome is unknown */
const parseOutcome = (type: string, text: string, output: unknown): Outcome => {
  if (type === "ok") return { kind: "ok", output }
  return { kind: type === "fail" ? "failed" : "unknown", error: text }
}

/** Parses a line such as `INFO  jepsen.util - 3 :invoke :cas [2 4]`. */
const parseEtcd = (line: string): Event | undefined => {
  const found = ETCD.exec(line)
  if (found === null) return undefined
  const [process, type, name, text] = found.slice(1) as [string, string, string, string]
  const [first = null, second] = text.match(/\d+/g)?.map(Number) ?? []
  if (type === "invoke") {
    return name === "cas"
      ? { process, payload: { name: "compareAndSet", input: { expected: first, value: second } } }
      : { process, payload: { name, input: first } }
  }
  if (name !== "cas") return { process, payload: parseOutcome(type, text, first) }
  // A failed compare-and-set observed a different value, so it completed with the output `false`.
  const effectiveType = type === "fail" ? "ok" : type
  return { process, payload: parseOutcome(effectiveType, text, type === "ok") }
}

/** Parses a line such as `{:process 0, :type :ok, :f :get, :key "7", :value "x 0 0 y"}`. */
const parseKv = (line: string): Event | undefined => {
  const found = KV.exec(line)
  if (found === null) return undefined
  const [process, type, name, key, text] = found.slice(1) as [
    string,
    string,
    string,
    string,
    string
  ]
  const value: unknown = text.startsWith('"') ? JSON.parse(text) : null
  if (type === "invoke")
    return { process, payload: { name, input: { key: JSON.parse(key), value } } }
  return { process, payload: parseOutcome(type, text, value) }
}

export const FORMATS: { readonly [name: string]: Format } = {
  etcd: { model: Models.register(), parse: parseEtcd },
  kv: { model: Models.map(""), parse: parseKv }
}

const NO_RESPONSE: Outcome = { kind: "unknown", error: "no response" }

/**
 * Returns the operations in a log, using line numbers as timestamps.
 * @throws TypeError if the log contains no operations, or contains an invalid event
 */
export const readHistory = (text: string, { parse }: Format): ReadonlyArray<Operation> => {
  const lines = text.split(/\r?\n/)
  const pending = new Map<string, Omit<Operation, "endedMs" | "outcome">>()
  const history: Array<Operation> = []
  for (const [at, line] of lines.entries()) {
    const event = parse(line)
    if (event === undefined) {
      if (PROCESS_LINE.test(line))
        throw new TypeError(
          `invalid event on line ${at + 1}: expected the log format of the selected model`
        )
      continue
    }
    const { process, payload } = event
    const invocation = pending.get(process)
    if ("name" in payload) {
      if (invocation !== undefined)
        history.push({ ...invocation, endedMs: at, outcome: NO_RESPONSE })
      pending.set(process, { client: Number(process), ...payload, beganMs: at })
    } else if (invocation === undefined) {
      throw new TypeError(
        `invalid event on line ${at + 1}: process ${process} has no operation in progress`
      )
    } else {
      pending.delete(process)
      history.push({ ...invocation, endedMs: at, outcome: payload })
    }
  }
  for (const unfinished of pending.values()) {
    history.push({ ...unfinished, endedMs: lines.length, outcome: NO_RESPONSE })
  }
  if (history.length === 0)
    throw new TypeError("no operations found: check that --model matches the log format")
  return history
}
