/** Converts the automata's observations into the `GroupState` that properties inspect. */
import { toHex } from "../../base/bytes.ts"
import type { MethodSpec } from "../../server/engine/types/protocol.ts"
import type { Request } from "../../wire/messages/message.ts"
import { HOLDS, type Verdict } from "../linearizability/properties.ts"
import { checkAgreement, type Run, type SimulatedReply } from "../simulator/run/run.ts"
import type { Observation } from "./automaton.ts"
import type { Property } from "./stateSpace.ts"

/**
 * The global state that a model checker property inspects: the correct nodes' replies to `calls`,
 * and the operations of `clients`. Check `totality` only at quiescence, because it is false while
 * replies are still to come.
 */
export type GroupState<M> = Pick<Run<M>, "replies" | "agreement" | "totality" | "operations">

export interface Call {
  readonly number: number
  readonly method: MethodSpec
  readonly request: Request
}

export const bindProperty =
  <M>(calls: ReadonlyArray<Call>, property: (group: GroupState<M>) => Verdict): Property =>
  (observations, operations) => {
    const verdict = property({ ...toGroupState(observations, calls), operations } as GroupState<M>)
    return verdict.holds ? undefined : verdict.reason
  }

/** Requires correct nodes to send the same reply to a multiparty call, as the simulator does. */
export const makeAgreementProperty =
  (calls: ReadonlyArray<Call>): Property =>
  (observations) => {
    const group = toGroupState(observations, calls)
    const methods = new Set(calls.map(({ method }) => method))
    for (const { call, name, output } of methods) {
      if (call !== "multiparty") continue
      const verdict = group.agreement(name as never, (reply: any) => toHex(output.encode(reply)))
      if (!verdict.holds) return verdict.reason
    }
    return undefined
  }

const toGroupState = (
  observations: ReadonlyArray<Observation>,
  calls: ReadonlyArray<Call>
): Omit<GroupState<any>, "operations"> => {
  const replies = (name: string): ReadonlyArray<SimulatedReply<any>> => {
    const called = calls.filter(({ method }) => method.name === name)
    // A Byzantine client sends several requests with the same call number. Keep one request per
    // call, so that each reply is listed once.
    const byNumber = new Map(called.map((call) => [call.number, call]))
    return [...byNumber.values()].flatMap(({ number, method, request: { session, index } }) =>
      observations.flatMap(({ process: node, finals }) => {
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
    agreement: (method, key) => checkAgreement(replies(String(method)), key),
    totality: (method) => {
      const all = replies(String(method))
      for (const { call, from } of all) {
        const count = all.filter((reply) => reply.call === call).length
        if (count === observations.length) continue
        const others = `only ${count} of ${observations.length} correct nodes ever reply`
        return {
          holds: false,
          reason: `totality: node ${from} replied to call ${call}, but ${others}`
        }
      }
      return HOLDS
    }
  }
}
