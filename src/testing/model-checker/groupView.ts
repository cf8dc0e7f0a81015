/** Converts the automata's observations into the `GroupState` that properties inspect. */
import { bytesEqual, toHex } from "../../base/bytes.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { MethodSpec, ProtocolSpec } from "../../server/engine/types/protocol.ts"
import type { Request } from "../../wire/messages/message.ts"
import type { SentRequests } from "../invariants/checkValidity.ts"
import type { Operation } from "../linearizability/operation.ts"
import { HOLDS, listFailures, type Property as PropertyOf } from "../linearizability/properties.ts"
import { checkAgreement, type Run, type SimulatedReply } from "../simulator/run/run.ts"
import type { Observation } from "./automaton.ts"
import type { Identities } from "./identities.ts"
import { formatProcess, type Property } from "./stateSpace.ts"

/**
 * The global state that a model checker property inspects: the correct nodes' replies to `calls`,
 * and the operations of `clients`. It is a part of a simulation's `Run`, so both tools can check
 * the same property.
 */
export type GroupState<M> = Pick<Run<M>, "replies" | "agreement" | "totality" | "operations">

export interface Call {
  readonly number: number
  readonly method: MethodSpec
  readonly request: Request
}

/** What the states of a search have offered to its properties, for the vacuity check. */
export interface Reach {
  /** The most calls that have completed in one state. */
  completed: number
  /** The number of replies and successful operations that the properties have read. */
  resultsSeen: number
  hasQuiesced: boolean
}

const NO_CALLS = "but `calls` has no such request; to check `clients`, read `operations`"

const countSuccesses = (operations: ReadonlyArray<Operation>): number =>
  operations.filter(({ outcome }) => outcome.kind === "ok").length

/** A call of `calls` has no waiting client, so it completes once a client would trust a reply. */
export const countCompleted =
  (calls: ReadonlyArray<Call>, system: QuorumSystem) =>
  (...[nodes, operations]: Parameters<Property>): number => {
    const completed = calls.filter(({ method, request }) => {
      const repliers = nodes.flatMap((it) => (findReply(it, request) ? it.process : []))
      return method.call === "multiparty" && system.model === "byzantine" && !system.learners
        ? system.isQuorum(repliers, system.oneCorrect)
        : repliers.length > 0
    })
    return Math.max(new Set(completed.map((it) => it.number)).size, countSuccesses(operations))
  }

const findReply = (
  { finals }: Observation,
  { session, index }: Pick<Request, "session" | "index">
) => finals.find((it) => it.session === session && it.index === index && it.code === undefined)

/** @param isQuiescent whether no message remains that could make a liveness verdict hold */
export const bindProperties =
  <M>(
    calls: ReadonlyArray<Call>,
    properties: ReadonlyArray<PropertyOf<GroupState<M>> | undefined>,
    isQuiescent: boolean,
    reach?: Reach
  ): Property =>
  (observations, operations) => {
    const onInspected = (count: number): void => {
      if (reach !== undefined) reach.resultsSeen += count
    }
    if (reach !== undefined) reach.hasQuiesced ||= isQuiescent
    const group = {
      ...toGroupState(observations, calls, (count, method) => {
        // A replay has no `reach`, and its run may have made no call of this method.
        if (reach !== undefined && !calls.some((it) => it.method.name === method))
          throw new RangeError(`the property reads the replies to "${method}", ${NO_CALLS}`)
        onInspected(count)
      }),
      get operations() {
        onInspected(countSuccesses(operations))
        return operations
      }
    } as GroupState<M>
    return properties
      .flatMap((property) => (property === undefined ? [] : listFailures(property, group)))
      .find(({ mayHoldLater }) => isQuiescent || mayHoldLater !== true)?.reason
  }

/** Requires correct nodes to send the same reply to a multiparty call, as the simulator does. */
export const makeAgreementProperty =
  (calls: ReadonlyArray<Call>): PropertyOf<GroupState<any>> =>
  (group) =>
    [...new Set(calls.map(({ method }) => method))].flatMap(({ call, name, output }) =>
      call === "multiparty"
        ? group.agreement(name as never, (reply: any) => toHex(output.encode(reply)))
        : []
    )

/** Requires the same of the multiparty calls that client programs make. */
export const checkProgramReplies =
  (identities: Identities, reach?: Reach): Property =>
  (nodes) => {
    for (const { process: node, finals } of nodes)
      for (const { session, index, code, body } of finals) {
        const owner = identities.getOwner(session, index)
        if (owner > 0 || code !== undefined) continue
        if (reach !== undefined) reach.resultsSeen++
        const other = nodes.find(
          (it) => !bytesEqual(findReply(it, { session, index })?.body ?? body, body)
        )
        if (other === undefined) continue
        const call = `${formatProcess(owner)}, call ${index}`
        return `agreement: nodes ${node} and ${other.process} sent different replies to ${call}`
      }
    return undefined
  }

/** Makes the state machine throw on a command that is not the request of its call. */
export const withValidityCheck = (spec: ProtocolSpec, requests: SentRequests): ProtocolSpec => {
  const stateMachine = spec.stateful?.stateMachine
  if (stateMachine === undefined) return spec
  const apply: typeof stateMachine.apply = (state, command, context) => {
    const forgery = context.call && requests.findForgery(command, context.call)
    if (forgery !== undefined) throw new Error(`validity: the command is ${forgery}`)
    return stateMachine.apply(state, command, context)
  }
  return { ...spec, stateful: { ...spec.stateful, stateMachine: { ...stateMachine, apply } } }
}

const toGroupState = (
  observations: ReadonlyArray<Observation>,
  calls: ReadonlyArray<Call>,
  onInspected: (count: number, method: string) => void
): Omit<GroupState<any>, "operations"> => {
  const replies = (name: string): ReadonlyArray<SimulatedReply<any>> => {
    const called = calls.filter(({ method }) => method.name === name)
    // A Byzantine client sends several requests with the same call number. Keep one request per
    // call, so that each reply is listed once.
    const byNumber = new Map(called.map((call) => [call.number, call]))
    const found = [...byNumber.values()].flatMap(({ number, method, request }) =>
      observations.flatMap((node) => {
        const final = findReply(node, request)
        if (final === undefined) return []
        return [{ from: node.process, call: number, message: method.output.decode(final.body) }]
      })
    )
    onInspected(found.length, name)
    return found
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
          reason: `totality: node ${from} replied to call ${call}, but ${others}`,
          mayHoldLater: true
        }
      }
      return HOLDS
    }
  }
}
