/** What a property sees of a situation: answers to calls that have numbers, and operations. */
import { hexOf } from "../../base/bytes.ts"
import type { MethodSpec } from "../../server/types/protocol.ts"
import type { Request } from "../../wire/messages/message.ts"
import { HOLDS, type Verdict } from "../linearizability/properties.ts"
import { agreementOf, type Run, type SimulatedReply } from "../simulator/run/run.ts"
import type { Seen } from "./automaton.ts"
import type { Property } from "./stateSpace.ts"

/**
 * One state of the group: the answers of correct nodes to `calls`, and what the programs of clients
 * have done. `totality` holds only at rest.
 */
export type Group<M> = Pick<Run<M>, "replies" | "agreement" | "totality" | "operations">

export interface Call {
  readonly number: number
  readonly method: MethodSpec
  readonly request: Request
}

export const checkedOn =
  <M>(calls: ReadonlyArray<Call>, property: (group: Group<M>) => Verdict): Property =>
  (seen, operations) => {
    const verdict = property({ ...groupOf(seen, calls), operations } as Group<M>)
    return verdict.holds ? undefined : verdict.why
  }

/** Finds two correct nodes that answer a call differently. `Simulation.check` forbids it, too. */
export const answersDiffer =
  (calls: ReadonlyArray<Call>): Property =>
  (seen) => {
    const group = groupOf(seen, calls)
    const methods = new Set(calls.map(({ method }) => method))
    for (const { call, name, output } of methods) {
      if (call !== "multiparty") continue
      const verdict = group.agreement(name as never, (answer: any) => hexOf(output.encode(answer)))
      if (!verdict.holds) return verdict.why
    }
    return undefined
  }

const groupOf = (
  seen: ReadonlyArray<Seen>,
  calls: ReadonlyArray<Call>
): Omit<Group<any>, "operations"> => {
  const replies = (name: string): ReadonlyArray<SimulatedReply<any>> => {
    const called = calls.filter(({ method }) => method.name === name)
    // A client that lies has several requests for one call.
    const byNumber = new Map(called.map((call) => [call.number, call]))
    return [...byNumber.values()].flatMap(({ number, method, request: { session, index } }) =>
      seen.flatMap(({ end: node, finals }) => {
        const final = finals.find(
          (it) => it.session === session && it.index === index && it.code === undefined
        )
        if (final === undefined) return []
        return [{ from: node, call: number, message: method.output.decode(final.body) }]
      })
    )
  }
  return {
    replies: (method) => replies(String(method)),
    agreement: (method, key) => agreementOf(replies(String(method)), key),
    totality: (method) => {
      const all = replies(String(method))
      for (const { call, from } of all) {
        const count = all.filter((reply) => reply.call === call).length
        if (count === seen.length) continue
        const others = `only ${count} of ${seen.length} correct nodes ever do`
        return { holds: false, why: `node ${from} answered call ${call}, and ${others}` }
      }
      return HOLDS
    }
  }
}
