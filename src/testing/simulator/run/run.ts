/** The view of a simulated run that a test's property inspects. */
import type { NodeId } from "../../../base/NodeId.ts"
import type { KeyOf, Output } from "../../../protocol/method.ts"
import { type VoteValue, valuesEqual } from "../../../quorum/tally.ts"
import type { MethodSpec, ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import type { AgreementChecker } from "../../invariants/checkAgreement.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import { contrast } from "../../invariants/diff.ts"
import type { SimCall } from "../../invariants/simCall.ts"
import type { Operation } from "../../linearizability/operation.ts"
import { HOLDS, toVerdict, type Verdict } from "../../linearizability/properties.ts"
import type { Violation } from "../../linearizability/propertyViolation.ts"
import type { Endpoint } from "../network/endpoints.ts"
import type { SimulateOptions, SimulationRun } from "./simulateOptions.ts"

/** A correct node's reply to a multiparty call. */
export interface SimulatedReply<A> {
  /** The node that replied. */
  readonly from: NodeId
  /** The number of the call in the run, starting at 1. */
  readonly call: number
  /** The decoded reply. */
  readonly message: A
}

/**
 * The outcome of one simulation run, which a property inspects.
 *
 * In a group with learners, the property is evaluated once for each set of learners that must agree
 * despite the nodes in `byzantine`, and sees only the nodes and clients of that set.
 */
export interface Run<M, State = unknown> {
  /** The seed that reproduces this run. */
  readonly seed: number
  /** The nodes that were Byzantine or lost their disk. */
  readonly byzantine: ReadonlyArray<NodeId>
  /** The learners that must agree. The list is empty in a group without learners. */
  readonly learners: ReadonlyArray<string>
  /** The virtual time, in milliseconds, by which all injected faults had ended. */
  readonly faultsEndMs: number
  /** The `state` from `stubs` of each correct node, unless it missed a call and reported a gap. */
  readonly stubs: ReadonlyMap<NodeId, State>
  /** The `state` of each correct node that reported a gap, whether or not it missed a call. */
  readonly stubsWithGaps: ReadonlyMap<NodeId, State>
  /** The history that `clients` recorded with `operation`. */
  readonly operations: ReadonlyArray<Operation<any, any>>
  /**
   * The history of all client calls. Each is named after its method and has the request as input.
   */
  readonly calls: ReadonlyArray<Operation<any, any>>
  /**
   * Returns the correct nodes' replies to a multiparty method, ordered by call and then by node.
   */
  readonly replies: <K extends KeyOf<M, "multiparty">>(
    method: K
  ) => ReadonlyArray<SimulatedReply<Output<M, K>>>
  /**
   * Checks agreement: for each call, all correct nodes that replied sent replies with the same
   * `key`.
   */
  readonly agreement: <K extends KeyOf<M, "multiparty">>(
    method: K,
    key: (reply: Output<M, K>) => VoteValue
  ) => Verdict
  /** Checks totality: if one correct node replied to a call, every correct node replied to it. */
  readonly totality: (method: KeyOf<M, "multiparty">) => Verdict
  /**
   * Checks termination: at least `needed` correct nodes replied to each call that a client waited
   * for. A call is exempt if a node has announced that it gave it up, or has evicted its session.
   *
   * A client stops retransmitting its request once it has a result, so some nodes may never receive
   * the request. If your nodes vote only when they receive the request, the remaining nodes may
   * then lack a quorum after a permanent failure. For such a protocol, `needed` can exceed 1 only
   * if no node fails permanently.
   */
  readonly replied: (method: KeyOf<M, "multiparty">, needed: number) => Verdict
  /** Checks that no correct node still has a pending call at the end of the run. */
  readonly noPendingCalls: () => Verdict
}

/**
 * Returns the run as seen by one class of learners.
 *
 * @param classIndex the index of the class in `run.trust.classes`
 * @param onInspected receives the number of results that the property reads, for the vacuity check
 */
export const toRunView = <M>(
  run: SimulationRun,
  { spec, allowBlocking }: SimulateOptions,
  classIndex: number,
  onInspected: (answers: number) => void
): Run<M> => {
  const { learners } = run.trust.classes[classIndex]!
  /** Rejects a liveness check that could not fail, because no node has to make progress. */
  const requireProgress = (check: string): void => {
    if (allowBlocking !== true || learners.length === 0) return
    throw new RangeError(
      `run.${check} cannot check a group with learners if "allowBlocking" is set; remove either`
    )
  }
  const isShown = (end: Endpoint): boolean => run.trust.getClass(end) === classIndex
  const callsOf = (name: string): ReadonlyArray<VisibleCall> =>
    run.epochs.flatMap(({ checkers }) =>
      checkers.calls.flatMap((call) => {
        const agreement = checkers.agreements[classIndex]!
        const answers = agreement.replies.getReplies(call.key ?? "")
        return call.method.name === name ? [{ call, checkers, agreement, answers }] : []
      })
    )
  const replies = (name: string): ReadonlyArray<SimulatedReply<any>> => {
    const { output } = getMethod(spec, name)
    const found = callsOf(name).flatMap(({ call, agreement, answers }) =>
      agreement.live.flatMap((from) => {
        const body = answers.get(from)
        return body === undefined ? [] : [{ from, call: call.number, message: output.decode(body) }]
      })
    )
    onInspected(found.length)
    return found
  }
  const inspect = (all: ReadonlyArray<Operation>): ReadonlyArray<Operation<any, any>> => {
    const history = all.filter(({ client }) => isShown(Number(client)))
    onInspected(history.filter(({ outcome }) => outcome.kind === "ok").length)
    return history
  }
  const epochs = run.epochs.map(({ checkers }) => checkers)
  // The gap may be reported only in a later epoch.
  const hasGap = (node: NodeId) => epochs.some(({ effects }) => effects.withGaps.has(node))
  const hasMissed = (node: NodeId) => epochs.some(({ effects }) => effects.hasMissed(node))
  const selectStubs = (isWanted: (node: NodeId) => boolean): ReadonlyMap<NodeId, unknown> => {
    const isCorrect = (node: NodeId) => epochs.every(({ live }) => live.includes(node))
    const shown = [...run.stubs].filter(([it]) => isShown(it) && isCorrect(it) && isWanted(it))
    onInspected(shown.length * run.completed)
    return new Map(shown)
  }
  return {
    seed: run.seed,
    byzantine: run.byzantine,
    learners,
    faultsEndMs: run.faultsEndMs,
    get stubs() {
      return selectStubs((node) => !(hasGap(node) && hasMissed(node)))
    },
    get stubsWithGaps() {
      return selectStubs(hasGap)
    },
    get operations() {
      return inspect(run.operations)
    },
    get calls() {
      return inspect(run.calls)
    },
    replies: (method) => replies(String(method)),
    agreement: (method, key) => checkAgreement(replies(String(method)), key),
    totality: (method) => {
      requireProgress("totality")
      onInspected(replies(String(method)).length)
      for (const { checkers } of run.epochs) {
        const missing = checkers.findUnfinished(String(method), [checkers.agreements[classIndex]!])
        if (missing !== undefined) return toPending(missing)
      }
      return HOLDS
    },
    replied: (method, needed) => {
      requireProgress("replied")
      const calls = callsOf(String(method))
      for (const { answers } of calls) onInspected(answers.size)
      const visibleCalls = calls.filter(({ call }) => isShown(call.client))
      // A class of learners may have fewer than `needed` nodes that are guaranteed to reply.
      const { mustProgress } = run.epochs[0]!.checkers.agreements[classIndex]!
      return checkReplyCount(
        visibleCalls,
        learners.length === 0 ? needed : Math.min(needed, mustProgress.length)
      )
    },
    noPendingCalls: () => {
      requireProgress("noPendingCalls")
      onInspected(run.completed)
      return checkNoPendingCalls(run, isShown)
    }
  }
}

/** A call in one epoch, with the replies from the nodes of one learner class. */
interface VisibleCall {
  readonly call: SimCall
  readonly checkers: Checkers
  readonly agreement: AgreementChecker
  readonly answers: ReadonlyMap<NodeId, Uint8Array>
}

const toPending = (it: Violation): Verdict => ({ ...toVerdict(it), mayHoldLater: true })

const checkReplyCount = (calls: ReadonlyArray<VisibleCall>, needed: number): Verdict => {
  for (const { call, checkers, agreement, answers } of calls) {
    const isAwaited = call.mustComplete || call.result?.ok === true
    if (!isAwaited || answers.size >= needed) continue
    const { key = "" } = call
    if (key !== "" && checkers.sessions.isAbandoned(key)) continue
    // A client stops retrying once it has a result, so also count the nodes that executed the call
    // but sent no reply.
    const silent = agreement.live.filter((node) => !answers.has(node))
    const missing = silent.filter((node) => !agreement.decisions.hasExecuted(node, key))
    const got = answers.size + silent.length - missing.length
    if (got >= needed) continue
    const count = `call ${call.number} received ${got} of the ${needed} required replies`
    const cause =
      missing.length === 0
        ? "every correct node replied"
        : `${missing.length === 1 ? "node" : "nodes"} ${missing.join(", ")} did not reply`
    const detail = `${count}; ${cause}`
    return toPending({ property: "replied", call: call.number, nodes: missing, detail })
  }
  return HOLDS
}

const checkNoPendingCalls = (
  { nodes, correct }: SimulationRun,
  isShown: (node: NodeId) => boolean
): Verdict => {
  for (const { node, running } of nodes) {
    const calls =
      correct.includes(node) && isShown(node) ? (running?.engine.status.size()["running"] ?? 0) : 0
    if (calls === 0) continue
    const detail = `node ${node} still has pending calls (${calls})`
    return toPending({ property: "liveness", nodes: [node], detail })
  }
  return HOLDS
}

/** @throws RangeError if the protocol has no such method */
export const getMethod = (spec: ProtocolSpec, name: string): MethodSpec => {
  const method = spec.methods.find((method) => method.name === name)
  if (method === undefined)
    throw new RangeError(
      `unknown method "${name}": expected one of ${spec.methods.map((it) => it.name).join(", ")}`
    )
  return method
}

export const checkAgreement = (
  replies: ReadonlyArray<SimulatedReply<any>>,
  key: (reply: any) => VoteValue
): Verdict => {
  const firsts = new Map<number, { readonly reply: SimulatedReply<any>; readonly key: VoteValue }>()
  for (const reply of replies) {
    const { call, from, message } = reply
    const replyKey = key(message)
    if (replyKey === undefined)
      return { holds: false, reason: "the key function of `agreement` returned undefined" }
    const first = firsts.get(call)
    if (first === undefined) firsts.set(call, { reply, key: replyKey })
    else if (!valuesEqual(first.key, replyKey)) {
      const [label, firstLabel] = [
        `node ${from} replied to call ${call} with`,
        `but node ${first.reply.from} replied with`
      ]
      const diff = contrast(label, message, firstLabel, first.reply.message)
      return toVerdict({ property: "agreement", nodes: [from, first.reply.from], call, ...diff })
    }
  }
  return HOLDS
}
