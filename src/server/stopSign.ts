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
import { getTables } from "../state/Table.ts"
import type { EpochStatus } from "../wire/messages/epochState.ts"
import { isStopSignSession, type LaneKey, makeStopSignSession } from "../wire/messages/laneKey.ts"
import type { MethodId } from "../wire/messages/message.ts"
import type { EngineState } from "./engine.ts"
import type { Method } from "./handlers/registry.ts"
import { type CallRef, completeCall, getDurability } from "./replies.ts"
import { dropReplayedOutputs } from "./restart.ts"
import { type FinalReply, Session } from "./sessions.ts"
import type { StateMachineRunner } from "./stateMachine.ts"
import { execute } from "./stateMachine.ts"
import { tryDecode } from "./types/protocol.ts"
import type { Snapshot } from "./types/snapshot.ts"

/**
 * Answers a call that is new here after the end of the epoch. This node never takes part in it.
 * After a quorum of `epoch_ended` the client makes the call in the next epoch. So a call that the
 * application has run must get its own answer.
 */
export const completeAfterEpoch = (
  state: EngineState,
  method: Method,
  call: CallRef
): FinalReply => {
  const machine = state.machines.get(method.protocol.id)
  const answer = machine?.replyCache.getReply(call) ?? EPOCH_ENDED
  const kept = getDurability(method)
  // After a restart the application gives the same answer.
  completeCall(state, call, answer, machine && kept === "logged" ? "decided" : kept)
  return answer
}
const EPOCH_ENDED: FinalReply = { code: "epoch_ended", body: NO_BYTES }

/** Logs the status, and tells it to peers now or when their links come up. */
export const advanceEpoch = (state: EngineState, status: EpochStatus): void => {
  if (!state.epoch.advance(status)) return
  state.log(status)
  for (const peer of state.peers) if (peer.up) state.send(peer, status)
  state.emit({ kind: "epoch", of: state.self, status })
  if (status.state === "over") rejectPendingCalls(state)
}

/** A turn encodes so many pages, which takes some milliseconds. */
const PAGES_PER_TURN = 8

/**
 * Encodes a part of the states, because new members fetch them as soon as the epoch has ended.
 * Returns true after the last part.
 */
export const preEncodeStates = ({ machines, epoch }: EngineState): boolean => {
  const tables = [...machines.values()].flatMap(({ state }) => getTables(state))
  const next = encodePages(tables, epoch.nextPage, PAGES_PER_TURN)
  epoch.nextPage = next ?? 0
  return next === undefined
}

/**
 * Returns the states of the applications that go on, for new members. `undefined`: a part of them
 * is still to be encoded or hashed.
 */
export const getHandoffSnapshots = (
  state: EngineState
): ReadonlyMap<MethodId, Snapshot> | undefined => {
  const found = new Map<MethodId, Snapshot>()
  const all = getReconfigurable(state)
  for (const machine of all)
    machine.guard(() => {
      const snapshot = machine.recentSnapshot(0, state.atMs)
      if (snapshot !== undefined) found.set(machine.protocol.id, snapshot)
    })
  return found.size === all.length ? found : undefined
}

/** Ends a closing epoch once all applications have run its last call. Runs in each turn. */
export const advanceStopSign = (state: EngineState): void => {
  const { epoch } = state
  if (epoch.state !== "closing") return
  const [first, ...others] = getReconfigurable(state)
  if (first === undefined) return
  // The first application decides for all.
  if (first.stopSign === undefined)
    return openStopSign(state, first, makeStopSignSession(epoch.next))
  for (const other of others) if (!other.isStopped) openStopSign(state, other, first.stopSign)
  if (!others.every(({ isStopped }) => isStopped) || !isNextEpoch(state, epoch.next)) return
  advanceEpoch(state, { kind: "epoch", state: "over", next: epoch.next })
}

/** Applications whose states go on in the next epoch. */
const getReconfigurable = ({ machines }: EngineState): ReadonlyArray<StateMachineRunner> =>
  [...machines.values()].filter(({ spec }) => spec.reconfigurable === true)

/** The last call of the epoch decides which one follows. */
export const usesStopSign = (state: EngineState): boolean => getReconfigurable(state).length > 0

/** The last call has run, and the epoch with this description follows. */
export const isNextEpoch = (state: EngineState, next: Uint8Array): boolean => {
  const last = getReconfigurable(state)[0]?.stopSign
  return last !== undefined && last === makeStopSignSession(next)
}

/** Adds the last call to the open calls of the protocol, which then orders it. */
const openStopSign = (state: EngineState, { protocol }: StateMachineRunner, key: LaneKey): void => {
  const { id, calls, methods, hooks } = protocol
  const { sessions, system, epoch } = state
  if (epoch.stopSigns.has(id)) return
  epoch.stopSigns.add(id)
  const method = [...methods.values()].find(({ call }) => call === "multiparty")!
  const session = new Session(key, false, system.size, sessions)
  const message = tryDecode(method.spec.input, NO_BYTES)!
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
    isRejected: false,
    hasTriedRead: false,
    token: 0,
    number: 0
  })
  if (hooks.has("onTurnEnd")) state.activeProtocols.add(protocol)
}

/** Nobody signs the last call. Each node finds out itself whether the epoch ends: see `hasSeen`. */
const UNSIGNED = { clientKey: NO_BYTES, nonce: NO_BYTES, signature: NO_BYTES }

/** The application runs no more calls. */
const rejectPendingCalls = (state: EngineState): void => {
  for (const { protocol } of getReconfigurable(state))
    for (const call of protocol.calls.after(0))
      if (isStopSignSession(call.session.key)) protocol.calls.delete(call)
  for (const session of state.sessions.all()) {
    for (const { index, method } of session.calls()) {
      if (state.machines.get(method.protocol.id)?.isStopped !== true) continue
      // Others may count on a call in which this node has voted.
      if (session.open.get(index)?.sentMessages().length) continue
      completeAfterEpoch(state, method, { session: session.key, index })
    }
  }
}

/** The applications that have ended. The next epoch goes on with copies of their states. */
export const getStoppedMachines = (state: EngineState): ReadonlyArray<StateMachineRunner> =>
  [...state.machines.values()].filter(({ isStopped }) => isStopped)

/** Gives an epoch that begins the last states of the one before. */
export const inheritStates = (
  state: EngineState,
  ended: ReadonlyArray<StateMachineRunner>
): void => {
  for (const before of ended) {
    const machine = state.machines.get(before.protocol.id)
    if (machine === undefined) continue
    machine.inherit(before)
    // The members of this epoch cannot vote on earlier indexes again.
    machine.lane.raiseWatermark(before.lane.applied + 1)
    // After a restart this runs what the log has decided, perhaps the last call of this epoch too.
    execute(state, machine)
  }
  dropReplayedOutputs(state)
}
