/**
 * Validates a node's protocol definitions at startup and compiles them into the form that the
 * engine dispatches on. Phases and rules are numbered, quorum names are resolved, and the constant
 * part of each handler context is built once.
 */

import { assert } from "../../../base/assert.ts"
import { LANE_GROWTH_MAX, type Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { Quorum } from "../../../quorum/quorumPredicate.ts"
import { resolveQuorums } from "../../../quorum/requirements.ts"
import { encodeState } from "../../../state/stateCodec.ts"
import { COUNT_MAX, LANE_NAME, type LaneKey, toLaneKey } from "../../../wire/messages/laneKey.ts"
import { getMethodId, type MethodId } from "../../../wire/messages/message.ts"
import type { ProofVerifier } from "../../../wire/messages/signedMessage.ts"
import { PendingCalls } from "../calls/pendingCalls.ts"
import { findStateConflict, makeProtocolState } from "../protocolState.ts"
import type { Position } from "../types/directive.ts"
import {
  type Codec,
  countLatest,
  type HandlerFunction,
  HOOKS,
  type HookName,
  hasCallPhases,
  type Instances,
  isReferable,
  type LaneSpec,
  listNames,
  type MethodSpec,
  type Nesting,
  type PhaseSpec,
  ProtocolDefinitionError,
  type ProtocolSpec
} from "../types/protocol.ts"
import type { CallRef } from "../types/reply.ts"
import type { Snapshot } from "../types/snapshot.ts"
import {
  isStanding,
  type LaneView,
  makeLaneView,
  PHASES_MAX,
  ProtocolLane
} from "../voting/lanes.ts"
import { CALLS, LANES, LOCAL_MESSAGES, type ReadSet, WaitingRules } from "../voting/waits.ts"
import { makeMissingProof, PendingCallsView, reserveContextFields } from "./contexts.ts"
import {
  DIRECTIVES,
  InvalidStepError,
  makeForward,
  makePersist,
  makeReply,
  makeUpdateFields
} from "./directives.ts"
import type { Method, Protocol, Sign } from "./method.ts"
import { getRules, type Rule } from "./rules.ts"

/** The maximum number of rounds per instance. A node refuses to start with more rounds. */
const ROUNDS_MAX = 128

const RULES_MAX = 30

const signWithoutKey: Sign = () => {
  throw new ProtocolDefinitionError("cannot sign: this node has no private key")
}

interface MemberInfo {
  readonly self: NodeId
  readonly system: QuorumSystem
  readonly bodyBytesMax: number
}

/** The engine functions that handler contexts expose. */
export interface EngineAccess {
  readonly recentSnapshot: (protocol: MethodId, least: number) => Snapshot | undefined
  /** Returns true if this node has accepted the call, whether it is pending or has finished. */
  readonly hasSeen: (protocol: MethodId, call: CallRef, body?: Uint8Array) => boolean
  /** Returns the message that this node has sent at a position of an open instance. */
  readonly getSent: (phase: Method, at: Position) => object | undefined
  readonly isFinished: Instances["isFinished"]
  /** Returns true for this node, and for a member to which it has a link. */
  readonly isConnected: (node: NodeId) => boolean
  readonly arrivedBytes: (node: NodeId) => number
  /** The cluster time, and the time since the engine booted. */
  readonly clock: { readonly nowMs: number; readonly uptimeMs: number }
  /**
   * Returns a pseudorandom number in [0, 1) that other nodes cannot predict.
   * @param scope names the instance of a subprotocol
   */
  readonly random: (label: number, scope?: string) => number
}

export interface RegistryOptions {
  readonly self: NodeId
  readonly system: QuorumSystem
  readonly protocols: ReadonlyArray<ProtocolSpec>
  readonly limits: Limits
  /** The epoch number. Defaults to 1. */
  readonly epoch?: number
  /** Signs a message of this node for a proof. Absent if no phase is signed. */
  readonly sign?: Sign | undefined
  /** Absent if the node has no keys, in which case no proof is valid. */
  readonly verifier?: ProofVerifier | undefined
}

/** The protocols of a node and their methods, checked when the node starts. */
export class Registry {
  readonly byId = new Map<MethodId, Method>()
  readonly protocols = new Map<MethodId, Protocol>()
  readonly lanes = new Map<LaneKey, ProtocolLane>()
  private readonly node: MemberInfo
  private readonly limits: Limits
  private readonly sign: Sign
  private readonly verifier: ProofVerifier
  private readonly engine: EngineAccess
  private phases = 0
  private rules = 0
  private readonly reads: ReadSet = { bits: 0 }

  /** @throws ProtocolDefinitionError */
  constructor(options: RegistryOptions, engine: EngineAccess) {
    const { self, system, limits, epoch = 1, sign = signWithoutKey } = options
    this.node = { self, system, bodyBytesMax: limits.bodyBytesMax }
    this.limits = limits
    this.sign = sign
    this.verifier = options.verifier ?? ((proofs) => proofs.length === 0)
    this.engine = engine
    for (const spec of options.protocols) this.add(spec, epoch)
  }

  /** Returns the method of a message that this node has created or validated. */
  getMethod(id: MethodId): Method {
    const method = this.byId.get(id)
    assert(method !== undefined, "a validated message must have a known method")
    return method
  }

  private add(spec: ProtocolSpec, epoch: number): void {
    const { stateful = {} } = spec
    const methods = new Map<string, Method>()
    const hooks = new Map<HookName, Method>()
    const timers = new Map<string, Method>()
    const lanes = this.addLanes(spec)
    const durable = checkSerializable(`the state of ${spec.name}`, stateful.state?.(this.node))
    const volatile = stateful.volatile?.({ ...this.node, epoch })
    const conflict = findStateConflict(durable, volatile)
    if (conflict !== undefined)
      throw new ProtocolDefinitionError(`invalid state of ${spec.name}: ${conflict}`)
    const { stateMachine } = stateful
    if (stateMachine !== undefined)
      checkSerializable(`the state machine of ${spec.name}`, stateMachine.initial())
    const id = getMethodId(spec.name)
    const calls = new PendingCalls(stateMachine?.batch)
    const ownLanes = [...this.lanes.values()].filter(({ name }) => Object.hasOwn(lanes, name))
    const waits = new WaitingRules(this.reads, ownLanes, calls)
    const { engine, node } = this
    const { clock, random, isConnected, arrivedBytes } = engine
    const hasSeen = (call: CallRef, body?: Uint8Array) => engine.hasSeen(id, call, body)
    const instances: Instances = {
      getLocal: (phase, at) => {
        waits.trackRead(LOCAL_MESSAGES)
        return engine.getSent(methods.get(phase)!, at)
      },
      isFinished: engine.isFinished
    }
    const hasChildren = spec.methods.some(({ nested }) => nested)
    const shared = {
      ...DIRECTIVES,
      persist: makePersist(stateful.records, durable),
      update: makeUpdateFields(Object.keys(volatile ?? {})),
      ...node,
      // Every context is a copy of this object, so it has only the fields that the protocol uses.
      ...(stateful.quorums && { quorums: resolveQuorums(node.system, stateful.quorums) }),
      ...(stateful.parameters && { parameters: stateful.parameters(node) }),
      ...(hasChildren && { instances }),
      clock,
      random,
      isConnected,
      arrivedBytes,
      verifier: this.verifier,
      lanes,
      recentSnapshot: (least: number) => engine.recentSnapshot(id, least),
      calls: new PendingCallsView(calls, hasSeen, () => void (this.reads.bits |= CALLS))
    }
    const protocol: Protocol = {
      id,
      spec,
      methods,
      ...makeProtocolState(durable, volatile, waits),
      waits,
      lanes,
      hooks,
      timers,
      calls,
      shared,
      lane: stateMachine && (stateMachine.lane ?? Object.keys(lanes)[0]),
      isStateless: (durable ?? volatile) === undefined && ownLanes.length === 0 && !hasChildren,
      hasCallPhases: hasCallPhases(spec)
    }
    if (this.protocols.has(id))
      throw new ProtocolDefinitionError(`duplicate protocol ${spec.name}; register it once`)
    this.protocols.set(id, protocol)
    for (const method of spec.methods) {
      const added = this.makeMethod(protocol, method)
      const other = this.byId.get(added.id)
      if (other !== undefined) {
        const names = `${method.fullName} and ${other.spec.fullName}`
        throw new ProtocolDefinitionError(`method ID collision between ${names}; rename one method`)
      }
      this.byId.set(added.id, added)
      methods.set(method.name, added)
    }
    for (const name of HOOKS) {
      const hook = stateful[name]
      if (hook !== undefined) hooks.set(name, this.makeHook(protocol, `hook ${name}`, hook))
    }
    for (const [name, timer] of Object.entries(stateful.timers ?? {}))
      timers.set(name, this.makeHook(protocol, `timer ${name}`, timer))
  }

  private addLanes({ name: protocol, stateful }: ProtocolSpec): Protocol["lanes"] {
    const views: { [name: string]: LaneView } = {}
    for (const [name, spec] of Object.entries(stateful?.lanes ?? {})) {
      const description = `lane "${name}" of ${protocol}`
      if (!LANE_NAME.test(name))
        throw new ProtocolDefinitionError(
          `invalid name for ${description}: expected a match for ${LANE_NAME}`
        )
      if (this.lanes.has(name) || this.lanes.has(toLaneKey(name, this.node.self)))
        throw new ProtocolDefinitionError(
          `duplicate ${description}: lane names must be unique on a node`
        )
      checkLane(description, spec, this.limits)
      const byOwner = new Map<NodeId | undefined, LaneView>()
      const of = (owner: NodeId): LaneView => {
        const view = byOwner.get(owner)
        if (view !== undefined) return view
        throw new InvalidStepError(`read lane "${name}", in which node ${owner} has no sequence`)
      }
      for (const owner of this.listOwners(spec)) {
        const lane = new ProtocolLane(toLaneKey(name, owner), spec)
        this.lanes.set(lane.key, lane)
        byOwner.set(
          owner,
          makeLaneView(lane, of, () => void (this.reads.bits |= LANES))
        )
      }
      views[name] = byOwner.get(this.node.self) ?? byOwner.get(undefined)!
    }
    return views
  }

  private listOwners({ perMember }: LaneSpec): ReadonlyArray<NodeId | undefined> {
    return perMember === true ? this.node.system.members : [undefined]
  }

  private makeMethod(protocol: Protocol, spec: MethodSpec): Method {
    const { handler } = spec
    const phaseSpec: PhaseSpec = typeof handler === "function" ? {} : handler
    const isPhase = spec.call === "phase"
    const rules = isPhase ? getRules(handler) : []
    if (isPhase && !isInRange(rules.length, RULES_MAX))
      throw new ProtocolDefinitionError(
        `invalid handler for ${spec.fullName}: expected 1 to ${RULES_MAX} ` +
          'functions in "each", "agreed" or "heard"'
      )
    const lane =
      phaseSpec.lane === undefined ? undefined : protocol.spec.stateful?.lanes?.[phaseSpec.lane]
    if (phaseSpec.lane !== undefined && lane === undefined) {
      throw new ProtocolDefinitionError(
        `unknown lane "${phaseSpec.lane}" in ${spec.fullName}; declare it in "lanes"`
      )
    }
    if (phaseSpec.lane !== undefined && (phaseSpec.index ?? spec.nested) === undefined) {
      throw new ProtocolDefinitionError(
        `missing "index" for ${spec.fullName}, which uses lane "${phaseSpec.lane}"`
      )
    }
    if (spec.nested === undefined) checkOwner(spec.fullName, phaseSpec, lane)
    if (phaseSpec.rounds !== undefined && phaseSpec.lane !== undefined) {
      const hint = `set it on lane "${phaseSpec.lane}" instead`
      throw new ProtocolDefinitionError(
        `${spec.fullName} cannot set "rounds" because it uses a lane; ${hint}`
      )
    }
    const { rounds = 1 } = spec.nested ?? phaseSpec
    if (rounds !== "latest" && !isInRange(rounds, ROUNDS_MAX)) {
      throw new ProtocolDefinitionError(
        `invalid "rounds" for ${spec.fullName}: expected 1 to ${ROUNDS_MAX}, got ${rounds}`
      )
    }
    // A signature does not cover the recipient, so two parts would be evidence of equivocation.
    if (phaseSpec.perNode === true && spec.signed === true) {
      throw new ProtocolDefinitionError(
        `${spec.fullName} cannot be both signed and "perNode"; sign a digest in another phase`
      )
    }
    if (isPhase && this.phases >= PHASES_MAX)
      throw new ProtocolDefinitionError(`too many phases on one node (limit: ${PHASES_MAX})`)
    const isTallyOnly = isPhase && rules.every(({ trigger }) => trigger !== "each")
    if (phaseSpec.parents !== undefined)
      checkParents(spec.fullName, isTallyOnly, lane, protocol.spec)
    const isThreshold = spec.isThreshold === true
    if (isThreshold) checkThresholdPhase(spec.fullName, phaseSpec, rules)
    if ((phaseSpec.digest ?? phaseSpec.fetched) !== undefined)
      checkDigest(spec, phaseSpec, protocol.spec)
    const shared = {
      ...protocol.shared,
      ...reserveContextFields(spec.call),
      forward: makeForward(spec.forwards),
      reply: makeReply(isPhase || spec.call === "hook" ? spec.replies : [spec.name]),
      proof: makeMissingProof(spec.fullName)
    }
    return {
      id: getMethodId(spec.fullName),
      spec,
      call: spec.call,
      protocol,
      number: isPhase ? this.phases++ : -1,
      run: handler as HandlerFunction,
      rules: rules.map(({ quorum, ...rule }, position) => ({
        ...rule,
        number: this.rules++,
        bit: 1 << position,
        quorum: resolveQuorum(protocol.shared, quorum, spec.fullName)
      })),
      isThreshold,
      phaseSpec,
      isReferable: isReferable(spec, protocol.spec),
      rounds: getRoundsMax(spec.nested ?? lane ?? phaseSpec),
      latestKeys: countLatest(spec, protocol.spec),
      isStanding: lane !== undefined && isStanding(lane),
      laneKeys: lane && new Set(this.listOwners(lane).map((it) => toLaneKey(phaseSpec.lane!, it))),
      shared,
      sign: this.sign
    }
  }

  /** Compiles a hook or a timer as a method that cannot be called and may lead to any other. */
  private makeHook(protocol: Protocol, name: string, handler: HandlerFunction): Method {
    return this.makeMethod(protocol, {
      name,
      fullName: `${protocol.spec.name} ${name}`,
      call: "hook",
      input: NO_MESSAGE,
      output: NO_MESSAGE,
      forwards: listNames(protocol.spec, "phase"),
      replies: listNames(protocol.spec, "multiparty"),
      handler
    })
  }
}

/** Resolves the name of a built-in quorum or of one that the protocol declares. */
const resolveQuorum = ({ system, quorums }: Protocol["shared"], name: string, method: string) => {
  const { quorum, oneCorrect, blocking, all } = system
  const known: { readonly [name: string]: Quorum } = {
    ...quorums,
    quorum,
    oneCorrect,
    blocking,
    all
  }
  if (Object.hasOwn(known, name)) return known[name]!
  throw new ProtocolDefinitionError(
    `unknown quorum "${name}" in ${method}; expected one of ${Object.keys(known).join(", ")}`
  )
}

const throwNoMethod = (): never => {
  throw new Error("a hook or timer must specify the method that it replies to")
}
const NO_MESSAGE: Codec = { decode: throwNoMethod, encode: throwNoMethod }

const getRoundsMax = ({ rounds = 1, grows, keys = 1 }: LaneSpec & Partial<Nesting>): number =>
  rounds === "latest" ? COUNT_MAX : keys * rounds * (grows === "rounds" ? LANE_GROWTH_MAX : 1)

const checkLane = (description: string, lane: LaneSpec, limits: Limits): void => {
  if (lane.grows === "rounds" && lane.rounds === "latest") {
    throw new ProtocolDefinitionError(
      `${description} already allows any round; remove "grows", or set "rounds" to a number`
    )
  }
  if (lane.perMember === true && lane.grows !== undefined)
    throw new ProtocolDefinitionError(
      `${description} is perMember, so it cannot grow; remove "grows"`
    )
  if (lane.rounds !== "latest" && !isInRange(lane.rounds ?? 1, ROUNDS_MAX)) {
    throw new ProtocolDefinitionError(
      `invalid "rounds" for ${description}: expected 1 to ` +
        `${ROUNDS_MAX} or "latest", got ${lane.rounds}`
    )
  }
  const window = isStanding(lane) ? (lane.window ?? 1) : lane.window
  if (!isInRange(window, limits.laneWindowMax)) {
    throw new ProtocolDefinitionError(
      `invalid "window" for ${description}: expected 1 to ${limits.laneWindowMax}, got ${window}`
    )
  }
}

const checkOwner = (method: string, phase: PhaseSpec, { perMember }: LaneSpec = {}): void => {
  const { owner, parents, digest } = phase
  const problem =
    perMember !== true
      ? owner && 'sets "owner"; remove it, or declare its lane with "perMember: true"'
      : owner === undefined
        ? 'is in a perMember lane; set "owner" to a function that returns the member of a message'
        : (parents ?? digest) && "has parents, which need one sequence; use an ordinary lane"
  if (problem) throw new ProtocolDefinitionError(`${method} ${problem}`)
}

const checkParents = (
  method: string,
  isTallyOnly: boolean,
  lane: LaneSpec | undefined,
  { stateful }: ProtocolSpec
): void => {
  const requirement =
    lane === undefined
      ? "a lane"
      : isTallyOnly
        ? 'an "each" handler'
        : stateful?.lookup === undefined && 'a "lookup" function in the protocol'
  if (requirement)
    throw new ProtocolDefinitionError(`${method} sets "parents", which requires ${requirement}`)
}

const checkThresholdPhase = (
  method: string,
  { agreeOn, sendBeforeSync }: PhaseSpec,
  rules: ReadonlyArray<Rule>
): void => {
  const problem = rules.some(({ trigger, quorum }) => trigger !== "agreed" || quorum !== "quorum")
    ? 'can have only "agreed" handlers for the default quorum'
    : agreeOn !== undefined
      ? 'cannot set "agreeOn"; all nodes must sign the same message'
      : sendBeforeSync === true && 'cannot set "sendBeforeSync"'
  if (problem) throw new ProtocolDefinitionError(`${method} is threshold-signed, so it ${problem}`)
}

const isInRange = (count: number | undefined, max: number): boolean =>
  count !== undefined && Number.isInteger(count) && count >= 1 && count <= max

/** Rejects a state that is not plain data at startup, rather than at the first checkpoint. */
const checkSerializable = (description: string, value: unknown): unknown => {
  try {
    encodeState(value)
    return value
  } catch (thrown) {
    throw new ProtocolDefinitionError(
      `${description} is not serializable: ${(thrown as Error).message}`
    )
  }
}

const checkDigest = (
  { fullName, signed }: MethodSpec,
  { lane, digest, fetched }: PhaseSpec,
  { methods }: ProtocolSpec
): void => {
  const addressed = methods.filter(
    ({ handler }) => typeof handler === "object" && handler.lane === lane && handler.digest
  )
  if (digest === undefined || fetched === undefined)
    throw new ProtocolDefinitionError(`${fullName} must set "digest" and "fetched" together`)
  if (signed === true || lane === undefined || addressed.length > 1) {
    throw new ProtocolDefinitionError(
      `${fullName} sets "digest", which only one unsigned phase in each lane may do`
    )
  }
}
