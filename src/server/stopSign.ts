/**
 * Moves the epoch of a node on. If there is an application, the epoch ends once that has run the
 * last call. No client makes this call: each node opens it when the epoch closes. The protocol
 * orders it like any other. So all members agree on the state in which the epoch ends, and in which
 * the next one begins. The call also names the next epoch, because operators may have told members
 * of different ones: the first last call that runs decides.
 * @source Lamport, Malkhi, Zhou, Stoppable Paxos, 2008
 */
import { NO_BYTES } from "../base/bytes.ts"
import { encodePages } from "../state/stateCodec.ts"
import { tablesOf } from "../state/Table.ts"
import type { EpochStatus } from "../wire/messages/epochState.ts"
import { isLastSession, type LaneKey, lastSession } from "../wire/messages/laneKey.ts"
import type { MethodId } from "../wire/messages/message.ts"
import type { NodeState } from "./engine.ts"
import type { Method } from "./handlers/registry.ts"
import { answerCall, answerKept, type CallAt } from "./replies.ts"
import { forgetSent } from "./restart.ts"
import { type Answer, Session } from "./sessions.ts"
import type { Application } from "./stateMachine.ts"
import { execute } from "./stateMachine.ts"
import { decoded } from "./types/protocol.ts"
import type { Snapshot } from "./types/snapshot.ts"

/**
 * Answers a call that is new here after the end of the epoch. This node never takes part in it.
 * After a quorum of `epoch_ended` the client makes the call in the next epoch. So a call that the
 * application has run must get its own answer.
 */
export const endCall = (state: NodeState, method: Method, call: CallAt): Answer => {
  const application = state.applications.get(method.protocol.id)
  const answer = application?.ran.answer(call) ?? EPOCH_ENDED
  const kept = answerKept(method)
  // After a restart the application gives the same answer.
  answerCall(state, call, answer, application && kept === "logged" ? "decided" : kept)
  return answer
}
const EPOCH_ENDED: Answer = { code: "epoch_ended", body: NO_BYTES }

/** Logs the status, and tells it to peers now or when their links come up. */
export const advanceEpoch = (state: NodeState, status: EpochStatus): void => {
  if (!state.epoch.advance(status)) return
  state.log(status)
  for (const peer of state.peers) if (peer.up) state.send(peer, status)
  state.emit({ kind: "epoch", of: state.self, status })
  if (status.state === "over") refuseOpenCalls(state)
}

/** A turn encodes so many pages, which takes some milliseconds. */
const PAGES_AHEAD = 8

/**
 * Encodes a part of the states, because new members fetch them as soon as the epoch has ended.
 * Returns true after the last part.
 */
export const encodeAhead = ({ applications, epoch }: NodeState): boolean => {
  const tables = [...applications.values()].flatMap(({ state }) => tablesOf(state))
  const next = encodePages(tables, epoch.nextPage, PAGES_AHEAD)
  epoch.nextPage = next ?? 0
  return next === undefined
}

/**
 * Returns the states of the applications that go on, for new members. `undefined`: a part of them
 * is still to be encoded or hashed.
 */
export const statesAhead = (state: NodeState): ReadonlyMap<MethodId, Snapshot> | undefined => {
  const found = new Map<MethodId, Snapshot>()
  const all = goingOn(state)
  for (const application of all)
    application.guard(() => {
      const snapshot = application.recentSnapshot(0, state.atMs)
      if (snapshot !== undefined) found.set(application.protocol.id, snapshot)
    })
  return found.size === all.length ? found : undefined
}

/** Ends a closing epoch once all applications have run its last call. Runs in each turn. */
export const endWithLastCall = (state: NodeState): void => {
  const { epoch } = state
  if (epoch.state !== "closing") return
  const [first, ...others] = goingOn(state)
  if (first === undefined) return
  // The first application decides for all.
  if (first.lastCall === undefined) return openLastCall(state, first, lastSession(epoch.next))
  for (const other of others) if (!other.ended) openLastCall(state, other, first.lastCall)
  if (!others.every(({ ended }) => ended) || !hasChosen(state, epoch.next)) return
  advanceEpoch(state, { kind: "epoch", state: "over", next: epoch.next })
}

/** Applications whose states go on in the next epoch. */
const goingOn = ({ applications }: NodeState): ReadonlyArray<Application> =>
  [...applications.values()].filter(({ spec }) => spec.membersChange === true)

/** The last call of the epoch decides which one follows. */
export const hasLastCall = (state: NodeState): boolean => goingOn(state).length > 0

/** The last call has run, and the epoch with this description follows. */
export const hasChosen = (state: NodeState, next: Uint8Array): boolean => {
  const last = goingOn(state)[0]?.lastCall
  return last !== undefined && last === lastSession(next)
}

/** Adds the last call to the open calls of the protocol, which then orders it. */
const openLastCall = (state: NodeState, { protocol }: Application, key: LaneKey): void => {
  const { id, calls, methods, hooks } = protocol
  const { sessions, system, epoch } = state
  if (epoch.lastCalls.has(id)) return
  epoch.lastCalls.add(id)
  const method = [...methods.values()].find(({ call }) => call === "multiparty")!
  const session = new Session(key, false, system.size, sessions)
  const message = decoded(method.spec.input, NO_BYTES)!
  const proof = method.spec.signed === true ? UNSIGNED : undefined
  calls.add({
    session,
    index: epoch.number,
    client: "",
    method,
    body: NO_BYTES,
    message,
    metadata: undefined,
    proof,
    route: 0,
    designated: undefined,
    dueMs: 0,
    refused: false,
    looked: false,
    token: 0,
    number: 0
  })
  if (hooks.has("turnEnd")) state.ran.add(protocol)
}

/** Nobody signs the last call. Each node finds out itself whether the epoch ends: see `knows`. */
const UNSIGNED = { clientKey: NO_BYTES, nonce: NO_BYTES, signature: NO_BYTES }

/** The application runs no more calls. */
const refuseOpenCalls = (state: NodeState): void => {
  for (const { protocol } of goingOn(state))
    for (const call of protocol.calls.after(0))
      if (isLastSession(call.session.key)) protocol.calls.delete(call)
  for (const session of state.sessions.all()) {
    for (const { index, method } of session.calls()) {
      if (state.applications.get(method.protocol.id)?.ended !== true) continue
      // Others may count on a call in which this node has voted.
      if (session.open.get(index)?.sentMessages().length) continue
      endCall(state, method, { session: session.key, index })
    }
  }
}

/** The applications that have ended. The next epoch goes on with copies of their states. */
export const endedApplications = (state: NodeState): ReadonlyArray<Application> =>
  [...state.applications.values()].filter(({ ended }) => ended)

/** Gives an epoch that begins the last states of the one before. */
export const inherit = (state: NodeState, ended: ReadonlyArray<Application>): void => {
  for (const before of ended) {
    const application = state.applications.get(before.protocol.id)
    if (application === undefined) continue
    application.inherit(before)
    // The members of this epoch cannot vote on earlier indexes again.
    application.lane.raise(before.lane.applied + 1)
    // After a restart this runs what the log has decided, perhaps the last call of this epoch too.
    execute(state, application)
  }
  forgetSent(state)
}
