import type { System } from "quorate"
import { type Decorate, type SimulateOptions, simulate } from "quorate/testing"
import type { LogEntry } from "../../src/server/types/logRecord.ts"
import { methodId } from "../../src/wire/messages/message.ts"
import { nameOf } from "../../src/wire/messages/signedMessage.ts"

/** A phase message of a node, or its answer to a client. */
export interface Logged {
  readonly from: number
  /** The local name of the phase. Empty: it is an answer, and has neither name nor number. */
  readonly phase: string
  /** Other messages refer to it by this name, in hexadecimal. */
  readonly name: string
  readonly sequence: number
  readonly message: any
}

/** Runs a simulation. Returns what its nodes logged, in this order, and the quorums of one. */
export const loggedIn = (options: SimulateOptions) => {
  const { methods } = options.spec
  const called = methods.find(({ call }) => call === "multiparty")!
  const answer = { phase: "", name: "", sequence: 0 }
  let logged: Array<Logged> = []
  const note = (from: number, entry: LogEntry): void => {
    if (entry.kind === "final" && entry.code === undefined)
      logged.push({ ...answer, from, message: called.output.decode(entry.body) })
    if (entry.kind !== "phase") return
    const { sequence, body } = entry
    // A crash took away what the node had logged from this number on, before anybody got it.
    const lost = logged.findIndex((it) => it.from === from && it.sequence >= sequence)
    if (lost >= 0) logged = logged.filter((it, at) => at < lost || it.from !== from)
    const { name: phase, input } = methods.find((it) => methodId(it.fullName) === entry.method)!
    const name = Buffer.from(nameOf({ ...entry, author: from })).toString("hex")
    logged.push({ from, sequence, phase, name, message: input.decode(body) })
  }
  const engine: Decorate["engine"] = (engine, from) => {
    const step: typeof engine.step = (input) => {
      const outputs = engine.step(input)
      for (const output of outputs)
        if (output.kind === "store") for (const entry of output.record.entries) note(from, entry)
      return outputs
    }
    return Object.assign(Object.create(engine) as typeof engine, { step })
  }
  let quorums: System | undefined
  const system = (given: System): System => (quorums = given)
  simulate({ ...options, decorate: { engine, system } })
  return { logged, system: quorums! }
}
