/** Opens each call of a client once, runs its entry handler, and ends abandoned calls. */
import { bytesEqual, NO_BYTES } from "../base/bytes.ts"
import type { ErrorCode } from "../base/errorCode.ts"
import { CALL_INDEX_MAX, isLastSession, type LaneKey, openedMs } from "../wire/messages/laneKey.ts"
import type { OneWay, Reply, Request } from "../wire/messages/message.ts"
import type { NodeState } from "./engine.ts"
import { callContext, oneWayContext } from "./handlers/contexts.ts"
import { failureOf } from "./handlers/directives.ts"
import type { Method } from "./handlers/registry.ts"
import type { Instance } from "./lanes.ts"
import { takeEarlyVotes } from "./peerMessages.ts"
import { acknowledge } from "./peers.ts"
import {
  answerCall,
  answerKept,
  type CallAt,
  refuseAttempt,
  repeatTentative,
  sendReply
} from "./replies.ts"
import type { CallState } from "./sessions.ts"
import { type Answer, ITSELF, knownClient, PLAIN_CLIENTS, Session } from "./sessions.ts"
import { act, type Invocation, invoke, poison } from "./steps.ts"
import { endCall, hasLastCall } from "./stopSign.ts"
import type { Input, Route } from "./types/input.ts"
import { decoded, PER_CLIENT } from "./types/protocol.ts"

const NOBODY: Route = 0

/**
 * Opens the call of a request that a member showed, as if the client had sent it. It evicts no
 * session, and has no client to answer yet. A known call stays as it is.
 *
 * Whether the request is admitted must not depend on which of the client's acknowledgments have
 * reached this node. Otherwise a correct leader could hold a call that the other nodes reject, and
 * none of its batches would commit.
 */
export const takeShownRequest = (state: NodeState, request: Request): void => {
  const session = state.sessions.get(request.session)
  if (session?.open.get(request.index)?.call === undefined) takeRequest(state, NOBODY, request)
}

export const takeRequest = (
  state: NodeState,
  route: Route,
  request: Request,
  client = ""
): void => {
  const { epoch } = state
  if (isLastSession(request.session)) return state.count("last_call")
  const method = state.handlers.byId.get(request.method)
  const kind = method?.call
  const refuse = (code: ErrorCode, more?: Partial<Reply>): void =>
    refuseRequest(state, route, request, { code, ...more })
  if (method === undefined || kind === "phase" || kind === "unicast" || kind === "multicast")
    return refuse("unknown_method")
  if (epoch.state === "announced") return refuse("not_ready")
  if (request.forged === true) return refuse("bad_signature")
  // A client's own request evicts older sessions. A request that a member showed does not.
  const evicts = route !== NOBODY
  const session = openSession(state, request, client, kind !== "multiparty", evicts)
  if (!(session instanceof Session)) return refuseRequest(state, route, request, session)
  const { index } = request
  const answer = session.answers.get(index)
  if (answer !== undefined) return sendReply(state, route, request, answer)
  // A client also acknowledges calls that it has given up on, and a member may still propose those.
  if (index < session.ackedBelow && (route !== NOBODY || session.finished(index)))
    return refuse("already_acknowledged")
  if (index >= Math.min(session.ackedBelow + session.window, CALL_INDEX_MAX + 1))
    return refuse("window")
  const known = session.call(index)
  if (known === undefined && epoch.state === "over" && !session.open.has(index)) {
    return sendReply(state, route, request, endCall(state, method, request))
  }
  // This is a notice, not a refusal: calls that run must be able to end (docs/PROTOCOL.md, 14).
  if (epoch.state !== "active" && (epoch.state === "over" || !hasLastCall(state)))
    refuse("epoch_closing", { body: epoch.next })
  if (known === undefined) return openCall(state, route, request, method, session)
  if (!bytesEqual(known.body, request.body) || known.method !== method) return refuse("conflict")
  takeAttempt(state, route, request, known)
}

/** Refuses one attempt. The client tries again if the code allows it. */
const refuseRequest = (
  state: NodeState,
  route: Route,
  call: CallAt,
  refusal: Partial<Reply> & { readonly code: ErrorCode }
): void => {
  state.count(refusal.code)
  sendReply(state, route, call, { body: NO_BYTES, ...refusal })
}

// ---------------------------------------------------------------- sessions

interface Refusal {
  readonly code: ErrorCode
  readonly detail?: string
  readonly expiryWatermarkMs?: number
}

/** @param evicts true if the session may replace an older one */
const openSession = (
  state: NodeState,
  { session: key, ackedBelow, index }: Request,
  client: string,
  alone: boolean,
  evicts: boolean
): Session | Refusal => {
  const { sessions } = state
  const session = sessions.get(key, alone) ?? newSession(state, key, client, alone, evicts)
  if (!(session instanceof Session)) return session
  // The node has checked that the session is the client's.
  if (session.client.name === "" && client !== "") session.belongsTo(sessions.client(client))
  if (ackedBelow <= index) acknowledge(state, session, ackedBelow)
  return session
}

const newSession = (
  state: NodeState,
  key: LaneKey,
  client: string,
  alone: boolean,
  evicts: boolean
): Session | Refusal => {
  const { sessions, limits, atMs } = state
  if (sessions.expired(key)) return expired(state)
  const earlyMs = tooEarlyMs(state, key, client)
  if (earlyMs > 0) {
    const detail = `the session is ${earlyMs} ms ahead of this node: compare the members' clocks`
    return { code: "too_early", detail }
  }
  if (sessions.floods(client, atMs)) {
    const most = `${limits.sessionsPerClientMax} in ${limits.sessionEvictAgeMs} ms`
    const detail = `this client opens too many sessions: at most ${most}`
    return { code: "overloaded", detail }
  }
  if (sessions.full && evicts) evictFor(state, key)
  // The new session itself may be the oldest one.
  if (sessions.expired(key)) return expired(state)
  const session = evicts ? sessions.open(key, alone) : sessions.openShown(key)
  if (session === undefined)
    return {
      code: "overloaded",
      detail: `${limits.sessionsMax} sessions are open, all of them new`
    }
  session.sinceMs = atMs
  return session
}

/**
 * Returns by how much a new session is too early; 0: it may open. An early session cannot be
 * evicted for long. But some may open, because nodes may not agree yet on the group's time.
 */
const tooEarlyMs = ({ sessions, limits, atMs }: NodeState, key: LaneKey, name: string): number => {
  const aheadMs = openedMs(key) - atMs - sessions.aheadMs
  if (aheadMs <= limits.sessionAheadMsMax) return 0
  if (!sessions.mayBeEarly) return aheadMs
  const latestMs = openedMs(key) - aheadMs + limits.sessionAheadMsMax
  const early = sessions.all().filter((session) => session.openedMs > latestMs)
  const own = early.filter(({ client }) => client.name === name)
  const fits = own.length < limits.clientSessionsMax && early.length < limits.sessionsMax / 4
  return fits ? 0 : aheadMs
}

const expired = ({ sessions: { expiryWatermarkMs } }: NodeState): Refusal => ({
  code: "session_expired",
  expiryWatermarkMs
})

/** After `session_expired` a client would make the call again in a new session. */
const EVICTED: Refusal = { code: "outcome_unknown", detail: "its session was evicted" }

const evictFor = (state: NodeState, newcomer: LaneKey): void => {
  const expiryWatermarkMs = state.sessions.evictable(newcomer, state.atMs)
  if (expiryWatermarkMs === undefined) return
  state.log({ kind: "expiryWatermark", expiryWatermarkMs })
  state.emit({ kind: "expiryWatermark", expiryWatermarkMs })
  for (const session of state.sessions.raise(expiryWatermarkMs)) {
    state.count("session_evicted")
    state.earlyVotes.forget(session.key)
    for (const instance of session.open.values()) {
      instance.ended = true
      state.count("instance_evicted")
    }
    for (const call of session.calls()) {
      interrupt(state, call)
      const at = { session: session.key, index: call.index }
      const why = session.alone ? EVICTED : expired(state)
      if (call.route !== NOBODY) refuseRequest(state, call.route, at, why)
    }
  }
}

// ---------------------------------------------------------------- calls

const openCall = (
  state: NodeState,
  route: Route,
  request: Request,
  method: Method,
  session: Session
): void => {
  const detail = lacksRoom(state, method, session, request)
  if (detail !== undefined) {
    state.crowdedMs ||= state.atMs
    return refuseRequest(state, route, request, { code: "overloaded", detail })
  }
  const { index, body, proof, designated, metadata, caller: client = session.client.name } = request
  const message = decoded(method.spec.input, body)
  if (message === undefined) return refuseRequest(state, route, request, { code: "malformed" })
  const call: CallState = {
    session,
    index,
    client,
    method,
    body,
    message,
    metadata,
    proof,
    route,
    designated,
    refused: false,
    looked: false,
    token: 0,
    number: 0,
    dueMs: dueMs(state, request)
  }
  session.beginCall(call)
  if (method.call !== "multiparty") return runEntry(state, call, undefined)
  const early = session.open.has(index) ? [] : state.earlyVotes.takeAt(session.key, index)
  const instance = session.instance(index)
  instance.call = call
  if (method.spec.abandon === true) state.abandonable.add(call)
  repeatTentative(state, instance)
  runEntry(state, call, instance)
  takeEarlyVotes(state, instance, early)
}

/** Returns why there is no room for a new call. */
const lacksRoom = (
  state: NodeState,
  method: Method,
  session: Session,
  { body, index, caller = session.client.name }: Request
): string | undefined => {
  const { limits, sessions, sent, logFull } = state
  const { client, open } = session
  if (client.calls >= limits.callsPerClientMax)
    return `${client.calls} calls of this client are open`
  if (sessions.callsFull && !open.has(index)) {
    return `${sessions.opened} calls of all clients are open`
  }
  if (!session.fits(body.length))
    return `${client.bytes} bytes of this client are kept: calls and their answers`
  if (!sessions.fits(body.length)) return `${sessions.bytes} bytes of all clients' calls are kept`
  if (method.call !== "multiparty") {
    const most = `at most ${limits.runsMax}, and one client gets what is free`
    return state.mayRun(caller) ? undefined : `too many handlers run: ${most}`
  }
  if (logFull) return "the log is full"
  return sent.deletableBytes >= limits.sentLogBytesMax
    ? "members have not received the messages of earlier calls"
    : undefined
}

/** Takes another attempt of an open call. */
const takeAttempt = (state: NodeState, route: Route, request: Request, call: CallState): void => {
  const { session, index } = call
  const { designated } = request
  // An earlier attempt may arrive after the one that asks all nodes for whole answers.
  if (call.route === NOBODY || designated === undefined) call.designated = designated
  // The newest link has the highest route. An attempt over an older link may arrive later, but the
  // client has left that link.
  call.route = Math.max(call.route, route)
  call.dueMs = dueMs(state, request)
  const instance = session.open.get(index)
  if (instance !== undefined) repeatTentative(state, instance)
  if (call.refused && call.token === 0) runEntry(state, call, instance)
}

const dueMs = ({ atMs }: NodeState, { deadlineMs }: Request): number =>
  deadlineMs === 0 ? 0 : atMs + deadlineMs

// ---------------------------------------------------------------- entry handlers

const runEntry = (state: NodeState, call: CallState, instance: Instance | undefined): void => {
  const { method } = call
  call.refused = false
  const answer = answerFromState(state, call)
  if (answer === undefined) invoke(state, { method, instance, call }, callContext(call), actOrWait)
  else answerCall(state, { session: call.session.key, index: call.index }, answer, "decided")
}

/**
 * Returns the result of a call that the replicated state has already executed, typically before a
 * snapshot that this node installed. The client of a Byzantine group may need this node's reply.
 * The other nodes have already answered, so they would not help to order the call again.
 */
const answerFromState = (state: NodeState, { method, session, index }: CallState) =>
  state.system.model === "byzantine" && method.call === "multiparty"
    ? state.applications.get(method.protocol.id)?.ran.answer({ session: session.key, index })
    : undefined

export const takeOneWay = (state: NodeState, oneWay: OneWay, client = ""): void => {
  const { method: id, body, forged } = oneWay
  if (!state.epoch.runs) return state.count("one_way_refused")
  const method = state.handlers.byId.get(id)
  if (method?.call !== "unicast" && method?.call !== "multicast")
    return state.count("unknown_method")
  if (forged === true) return state.count("bad_signature")
  if (!state.mayRun(client)) return state.count("one_way_overloaded")
  const message = decoded(method.spec.input, body)
  if (message === undefined) return state.count("malformed")
  const context = oneWayContext(method, message, oneWay.metadata)
  invoke(state, { method, instance: undefined, call: undefined, client }, context, actOrWait)
}

/** Carries out the step of an entry handler, or runs its Effect, which ends with a step. */
const actOrWait = (state: NodeState, invocation: Invocation, result: unknown): void => {
  if (!state.isEffect(result)) return act(state, invocation, result)
  const { call, client = "" } = invocation
  if (!state.mayRun(call?.client ?? client)) return refuseAttempt(state, call, "overloaded")
  const isQueued = PER_CLIENT in (result as object)
  const token = state.runEffect(result, isQueued ? clientOf(invocation) : undefined)
  if (call !== undefined) call.token = token
  state.effects.set(token, invocation)
}

/**
 * Returns the name of the client, or of its session; `undefined`: nobody knows who sent this. Calls
 * of the node to itself have none: one may be made within another, or for several plain clients.
 */
const clientOf = ({ call, client }: Invocation): string | undefined => {
  const name = knownClient(call?.session.client.name ?? client ?? "") || call?.session.key
  return name === ITSELF || name?.startsWith(PLAIN_CLIENTS) === true ? undefined : name
}

/** The Effect has ended, or lets the next one of its client begin. */
export const letNextRun = (state: NodeState, token: number): void => {
  const next = state.queues.leave(token)
  if (next !== undefined) state.emit({ kind: "run", ...next })
}

export const effectRan = (state: NodeState, input: Extract<Input, { kind: "ran" }>): void => {
  const { token, result } = input
  const invocation = state.effects.get(token)
  if (invocation === undefined) return
  state.effects.delete(token)
  letNextRun(state, token)
  if (invocation.call !== undefined) invocation.call.token = 0
  if (invocation.instance?.ended === true) return
  const failure = failureOf(result)
  if (failure !== undefined) poison(state, invocation, new Error(failure))
  else act(state, invocation, result)
}

// ---------------------------------------------------------------- clients that stop waiting

/** The client stops waiting. The nodes still finish the call, unless its method says otherwise. */
export const cancelCall = (state: NodeState, key: LaneKey, index: number, route: Route): void => {
  const call = state.sessions.call(key, index)
  // The client has left an older route, and waits at a newer one.
  if (call !== undefined && call.route <= route) abandon(state, call, "cancelled")
}

/** Ends calls after their deadlines. Runs at each tick. */
export const expireCalls = (state: NodeState): void => {
  const isDue = ({ dueMs }: CallState): boolean => dueMs > 0 && dueMs <= state.atMs
  for (const { call } of state.effects.values())
    if (call !== undefined && isDue(call)) abandon(state, call, "deadline_exceeded")
  for (const call of state.abandonable) {
    if (call.session.call(call.index) !== call) state.abandonable.delete(call)
    else if (isDue(call)) abandon(state, call, "deadline_exceeded")
  }
}

/** All open calls are examined at most this often. */
const ROOM_MS = 1_000

/**
 * Ends calls for which nobody has waited for `sessionEvictAgeMs`, if a call has found no room. Some
 * can never finish, for example those whose request reached few nodes, so nothing else makes room.
 */
export const makeRoom = (state: NodeState): void => {
  const { atMs, limits, sessions } = state
  if (state.crowdedMs === 0 || atMs < state.crowdedMs + ROOM_MS) return
  state.crowdedMs = 0
  for (const session of sessions.all()) {
    for (const { index, method, dueMs } of session.calls()) {
      if (dueMs === 0 || dueMs + limits.sessionEvictAgeMs > atMs) continue
      state.count("abandoned")
      answerCall(state, { session: session.key, index }, GIVEN_UP, answerKept(method))
    }
  }
}

const GIVEN_UP: Answer = {
  code: "outcome_unknown",
  detail: "the call had not finished when others needed its room",
  body: NO_BYTES
}

const abandon = (
  state: NodeState,
  call: CallState,
  code: "cancelled" | "deadline_exceeded"
): void => {
  const { session, index, method, token } = call
  const ends = state.abandonable.has(call)
  call.route = NOBODY
  call.dueMs = state.atMs
  if (!ends && token === 0) return
  interrupt(state, call)
  if (!ends && method.call === "multiparty") return
  // A late attempt must not run the call again.
  const answer: Answer = { code, body: NO_BYTES }
  answerCall(state, { session: session.key, index }, answer, answerKept(method))
}

const interrupt = (state: NodeState, call: CallState): void => {
  if (call.token === 0) return
  state.emit({ kind: "interrupt", token: call.token })
  state.effects.delete(call.token)
  letNextRun(state, call.token)
  call.token = 0
}
