/**
 * Runs an unmodified protocol's handlers inside an instance of its parent.
 *
 * Each instance of the child behaves like a new group that receives exactly one call. This module
 * gives a handler the context that it would have there, and translates its directives into the
 * parent's. The call's request and reply are *local* messages, which a node sends only to itself,
 * so the engine makes them durable and runs handlers for them.
 */

import { mark } from "../../../base/coverageMark.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { decodeLane } from "../../../wire/messages/laneKey.ts"
import type { Proof } from "../../../wire/messages/signedMessage.ts"
import { makeMissingProof } from "../handlers/contexts.ts"
import {
  checkWait,
  DIRECTIVES,
  InvalidStepError,
  makeForward,
  makePersist,
  makeReply,
  makeUpdateFields
} from "../handlers/directives.ts"
import { TURN_END } from "../timers.ts"
import { CallView } from "../types/batch.ts"
import {
  type Directive,
  flattenStep,
  isWait,
  type Position,
  type Step
} from "../types/directive.ts"
import {
  type GroupView,
  getPhaseSpec,
  type HandlerFunction,
  type Instances,
  type MethodSpec,
  type ProtocolSpec
} from "../types/protocol.ts"
import { ChildState, START } from "./childStates.ts"
import { CHILD_CALL, CHILD_SESSION, type Embedding, type Key, type Signed } from "./embedding.ts"

export interface Child {
  readonly name: string
  readonly spec: ProtocolSpec
  /** The multiparty method whose request is the input, and whose reply is the output. */
  readonly entry: MethodSpec
  readonly embedding: Embedding
  /** Returns the parameters of the instance at `at`, which has this key. */
  readonly getParameters: (group: GroupView, at: Position, key: Key) => unknown
}

/** Gives a child that has an `onStart` hook the field that {@link makeStartRules} needs. */
export const withStartField = (spec: ProtocolSpec): ProtocolSpec => {
  const { onStart, volatile } = spec.stateful ?? {}
  if (onStart === undefined) return spec
  const withField: typeof volatile = (node) => ({ ...volatile?.(node), [START]: false })
  return { ...spec, stateful: { ...spec.stateful, volatile: withField } }
}

/**
 * Returns the rules that must precede all others, so that `onStart` runs first in each instance.
 */
export const makeStartRules = (child: Child): ReadonlyArray<HandlerFunction> => {
  const { onStart } = child.spec.stateful ?? {}
  if (onStart === undefined) return []
  const start: HandlerFunction = (context) => [context.update[START](true), onStart(context)]
  return [wrapHandler(child, START, start)]
}

/** The argument of a child's timer. */
export interface TimerArgument {
  readonly at: Position
  readonly argument: unknown
}

/** Returns the position of the instance for which a handler runs, unless it is a hook. */
export const getPosition = (
  { call, laneKey, index, round = 0 }: any,
  lane?: string
): Position | undefined =>
  lane === undefined
    ? call?.session && { lane: decodeLane(call.session), index: call.index, round }
    : { lane: laneKey, index, round }

export const makeLocalMessage = (
  method: string,
  message: object,
  at: Position,
  self: NodeId
): Directive => ({ kind: "forward", method, message, to: self, at })

/**
 * Converts one of the child's handlers into a handler of the parent.
 *
 * @param method the handler's method, or else the name of its timer or hook
 */
export const wrapHandler = (
  child: Child,
  method: MethodSpec | string,
  run: HandlerFunction
): HandlerFunction => {
  const { name, spec, entry, embedding } = child
  const { records, lanes = {}, onTurnEnd } = spec.stateful ?? {}
  const isHook = typeof method === "string"
  const phases = spec.methods.flatMap(({ call, name }) => (call === "phase" ? name : []))
  const directives = {
    forward: makeForward(isHook ? phases : method.forwards),
    reply: makeReply(isHook || method === entry ? [entry.name] : method.replies)
  }
  const hasLanes = Object.keys(lanes).length > 0
  return (parent) => {
    mark("feature: subprotocols")
    const position =
      isHook && method !== START ? parent.argument.at : getPosition(parent, embedding.lane)
    const at = embedding.toParent(position, CHILD_CALL)
    // A reply ends the call, and with it the whole instance, unless that has lanes.
    if ((!hasLanes || method === entry) && parent.instances.getLocal(name, at) !== undefined)
      return []
    const state = new ChildState(name, spec.stateful ?? {}, parent, at)
    if (state.unknownField !== undefined)
      return DIRECTIVES.halt(`the log sets the field "${state.unknownField}", which ${name} lacks`)
    if (method === START && state.volatile![START] === true) return []
    const step = run({
      ...parent,
      ...directives,
      ...describeInstance(child, parent, at, method === entry || method === START),
      ...(isHook
        ? { argument: parent.argument?.argument }
        : method.call === "phase" && describeVotes(child, method, parent, position)),
      state: state.view,
      persist: makePersist(records, state.durable),
      update: makeUpdateFields(Object.keys(state.volatile ?? {}))
    })
    const turnEnd = onTurnEnd && method !== TURN_END ? DIRECTIVES.setTimer(TURN_END, 0) : []
    const own = flattenStep([step, turnEnd])
    // A reply becomes a message to this node, so the engine could not tell it from a `forward`.
    checkWait(own)
    // An input is a phase message in the parent, but a call's handler does not run again.
    return own.map((it) =>
      method === entry && isWait(it) ? [] : translate(child, parent, at, state, it)
    )
  }
}

/** Returns the parts of a context that all of a child's handlers have. */
const describeInstance = (
  child: Child,
  parent: any,
  at: Position,
  isBeforeCall: boolean
): object => {
  const { name, spec, entry, embedding } = child
  const { getLocal }: Instances = parent.instances
  const { lanes = {}, quorums = {} } = spec.stateful ?? {}
  const call = new CallView(CHILD_SESSION, CHILD_CALL.index, entry.name)
  const proof = makeMissingProof(spec.name)
  const getInput = () => getLocal(`${name}.${entry.name}`, at)
  // A call is not yet pending while `onStart` or its own handler runs.
  const getPending = () => {
    const message = isBeforeCall || getLocal(name, at) !== undefined ? undefined : getInput()
    return message === undefined ? [] : [{ number: 1, call, message, proof }]
  }
  const instances: Instances = {
    getLocal: (phase, own) =>
      embedding.hasIndex(own)
        ? getLocal(`${name}.${phase}`, embedding.toParent(at, own))
        : undefined,
    isFinished: () => false
  }
  return {
    call,
    proof,
    instances,
    metadata: {},
    calls: {
      get count() {
        return getPending().length
      },
      get oldest() {
        return getPending()[0]
      },
      after: (number: number) => getPending().slice(number),
      hasSeen: () => getInput() !== undefined,
      endedCount: 0,
      endedBytes: 0,
      endedMs: 0,
      executedOperations: 0
    },
    lanes: mapValues(lanes, ({ window = 1 }) => makeFixedLane(window)),
    quorums: mapValues(quorums, (_, quorum) => parent.quorums[`${name}.${quorum}`]),
    parameters: child.getParameters(parent, at, embedding.getKey(at, parent.system)!),
    random: (label: number, scope = "") => parent.random(label, `/${name} ${at.round}${scope}`),
    verifier: (proofs: ReadonlyArray<Proof>, isShallow?: boolean) =>
      parent.verifier(toParentProofs(embedding, at, proofs), isShallow)
  }
}

const mapValues = <A>(record: { readonly [name: string]: A }, map: (it: A, name: string) => any) =>
  Object.fromEntries(Object.entries(record).map(([name, it]) => [name, map(it, name)]))

/** A child's indexes never finish, so its window never moves. */
const makeFixedLane = (window: number): object => ({
  window,
  last: window,
  lowWatermark: 1,
  applied: 0,
  fetching: 0,
  get next() {
    throw new InvalidStepError("read the next index of a lane, which a subprotocol cannot advance")
  }
})

export const toParentProofs = (embedding: Embedding, at: Position, proofs: ReadonlyArray<Proof>) =>
  proofs.map((proof) => (proof.kind === "request" ? proof : embedding.toParentProof(at, proof)))

/** Returns the parts of a context that only phase handlers have. */
const describeVotes = (child: Child, phase: MethodSpec, parent: any, at: Position): object => {
  const { name, embedding } = child
  const { lane: laneKey, index, round } = embedding.toChild(at, getPhaseSpec(phase).lane)
  const certificate = (proof: Signed | undefined) => embedding.toChildProof(at, proof)
  const tallies = {
    certificate,
    for: (get: (value: unknown) => object) => (value: unknown) =>
      mapFields(get(value), { certificate }),
    highestRound: (get: (quorum: unknown) => number) => (quorum: unknown) =>
      embedding.toChild({ round: get(quorum) }).round
  }
  const seen = (other: string, own = round) =>
    parent.seen(`${name}.${other}`, embedding.toParent(at, { index, round: own }).round)
  return {
    laneKey,
    index,
    round,
    votes: mapFields(parent.votes, tallies),
    seen: (other: string, own?: number) => mapFields(seen(other, own), tallies),
    ...(phase.signed === true &&
      parent.author !== undefined && { proof: certificate(parent.proof) })
  }
}

/** Converts fields only when they are read, because their getters track reads or may throw. */
const mapFields = (target: object, maps: { readonly [field: PropertyKey]: (it: any) => unknown }) =>
  new Proxy(target, {
    get: (_, field) => {
      const value = Reflect.get(target, field)
      return Object.hasOwn(maps, field) ? maps[field]!(value) : value
    }
  })

/** @throws InvalidStepError for a directive that has no meaning in a subprotocol */
const translate = (
  { name, entry, embedding }: Child,
  parent: any,
  at: Position,
  state: ChildState,
  directive: Directive
): Step => {
  switch (directive?.kind) {
    case "forward": {
      const own = directive.at ?? CHILD_CALL
      if (!embedding.hasIndex(own))
        throw new InvalidStepError(`used index ${own.index} in ${name}, which is beyond its window`)
      return {
        ...directive,
        method: `${name}.${directive.method}`,
        at: embedding.toParent(at, own)
      }
    }
    case "reply": {
      const { tentative, method, call } = directive
      const isOwnCall =
        call === undefined ||
        (decodeLane(call.session) === CHILD_SESSION && call.index === CHILD_CALL.index)
      if (tentative === true || method !== entry.name || !isOwnCall) return []
      const output = entry.output.decode(entry.output.encode(directive.message))
      exportProofs(output, (proof) => embedding.toParentProof(at, proof))
      return makeLocalMessage(name, output, at, parent.self)
    }
    case "persist":
      return state.persist(directive.record)
    case "update":
      return state.update(directive.field, directive.value)
    case "setTimer": {
      const argument: TimerArgument = { at, argument: directive.argument }
      const key = [...embedding.formatKey(at, parent.system), ...(directive.key ?? [])]
      return { ...directive, timer: `${name}.${directive.timer}`, key, argument }
    }
    case "countVotes":
      return DIRECTIVES.countVotes(embedding.toParentProof(at, directive.proof))
    case "fail":
      throw new InvalidStepError(`failed subprotocol ${name}: ${directive.detail}`)
    case "wait":
    case "ignore":
    case "report":
      return directive
    default:
      throw new InvalidStepError(
        `returned ${directive?.kind ?? "an Effect"} in subprotocol ${name}`
      )
  }
}

const PROOF_TYPE = /^quorate\.v1\.(Certificate|SignedMessage)$/

/** Converts the proofs in an output in place, so that the parent can send them to its peers. */
const exportProofs = (value: any, convert: (proof: Signed) => Signed): void => {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return
  if (PROOF_TYPE.test(value.$typeName)) Object.assign(value, convert(value))
  else for (const part of Object.values(value)) exportProofs(part, convert)
}
