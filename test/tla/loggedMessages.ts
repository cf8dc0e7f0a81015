/**
 * Extracts the messages that nodes sent in a simulation run, for validation against TLA+. A node
 * writes each message to its write-ahead log (WAL) before sending it, so observing the WAL writes
 * yields every message once, without retransmissions.
 */
import type { QuorumSystem } from "quorate"
import type { WalEntry } from "../../src/server/engine/types/walRecord.ts"
import {
  type ReplicaDecorator,
  type SimulateOptions,
  simulate
} from "../../src/testing/internal.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { digestMessage } from "../../src/wire/messages/signedMessage.ts"

/** A phase message or a reply that a node wrote to its WAL. */
export interface LoggedMessage {
  readonly from: number
  /** The phase's local name. It is empty for a reply, which has no digest or sequence number. */
  readonly phase: string
  /** The hexadecimal digest by which other messages reference this message. */
  readonly name: string
  readonly sequence: number
  readonly message: any
}

/** Runs a simulation. Returns the logged messages in order, and one node's quorum system. */
export const recordMessages = (options: SimulateOptions) => {
  const { methods } = options.spec
  const called = methods.find(({ call }) => call === "multiparty")!
  const answer = { phase: "", name: "", sequence: 0 }
  let logged: Array<LoggedMessage> = []
  const recordEntry = (from: number, entry: WalEntry): void => {
    if (entry.kind === "final" && entry.code === undefined)
      logged.push({ ...answer, from, message: called.output.decode(entry.body) })
    if (entry.kind !== "phase") return
    const { sequence, body } = entry
    // Each node numbers its messages consecutively. If it reuses a number, a crash has discarded
    // its messages from that number on before they were synced and sent, so drop them here too.
    const lost = logged.findIndex((it) => it.from === from && it.sequence >= sequence)
    if (lost >= 0) logged = logged.filter((it, at) => at < lost || it.from !== from)
    const { name: phase, input } = methods.find((it) => getMethodId(it.fullName) === entry.method)!
    const name = Buffer.from(digestMessage({ ...entry, author: from })).toString("hex")
    logged.push({ from, sequence, phase, name, message: input.decode(body) })
  }
  const engine: ReplicaDecorator["engine"] = (engine, from) => {
    const step: typeof engine.step = (input) => {
      const outputs = engine.step(input)
      for (const output of outputs)
        if (output.kind === "store")
          for (const entry of output.record.entries) recordEntry(from, entry)
      return outputs
    }
    return Object.assign(Object.create(engine) as typeof engine, { step })
  }
  let quorums: QuorumSystem | undefined
  const system = (given: QuorumSystem): QuorumSystem => (quorums = given)
  simulate({ ...options, decorate: { engine, system } })
  return { logged, system: quorums! }
}
