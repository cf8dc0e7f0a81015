/**
 * Merges a protocol and its subprotocols into one `ProtocolSpec`. Start reading this directory
 * here.
 *
 * The child's phases, timers, state and requirements become the parent's, under qualified names
 * such as `rbc.echo`. The result can itself be a child. The engine, the simulator and the model
 * checker see an ordinary protocol, some of whose phases are marked as `nested`.
 *
 * - embedding.ts gives each message of each instance its own position.
 * - child.ts runs the child's handlers.
 * - childStates.ts stores the instances' states.
 *
 * See docs/decisions/0091-subprotocols.md.
 *
 * @source Cachin, Guerraoui and Rodrigues, Introduction to Reliable and Secure Distributed
 * Programming, 2nd edition, 2011, section 1.4 (modules and their instances)
 */

import { LIMITS } from "../../../base/limits.ts"
import type { Requirements } from "../../../quorum/requirements.ts"
import { InvalidStepError } from "../handlers/directives.ts"
import { getRules, wrapRules } from "../handlers/rules.ts"
import { wrapHandlers } from "../handlers/wrapHandlers.ts"
import { TURN_END } from "../timers.ts"
import type { Position } from "../types/directive.ts"
import {
  type GroupView,
  getPhaseSpec,
  type HandlerFunction,
  listNames,
  locate,
  type MethodSpec,
  type Nesting,
  type PhaseSpec,
  ProtocolDefinitionError,
  type ProtocolSpec,
  type Rules,
  type RulesByQuorum,
  type StatefulSpec
} from "../types/protocol.ts"
import {
  type Child,
  getPosition,
  makeLocalMessage,
  makeStartRules,
  toParentProofs,
  withStartField,
  wrapHandler
} from "./child.ts"
import { addChildStates } from "./childStates.ts"
import { CHILD_CALL, Embedding, type Key, type KeyFields, type Signed } from "./embedding.ts"

/** A protocol in the role of a child, with its type parameters erased. */
export interface SubprotocolSpec {
  readonly spec: ProtocolSpec
  readonly call: string
  readonly key: KeyFields
  readonly parameters?: ((instance: any, parent: any) => object) | undefined
}
export interface Subprotocols {
  readonly [name: string]: SubprotocolSpec
}

/** The number of keys that a phase can have, which leaves room for a million rounds. */
const KEYS_MAX = 2 ** 32

/**
 * @param onOutput the parent's handlers for the outputs, by the child's name
 * @throws ProtocolDefinitionError
 */
export const compose = (
  parent: ProtocolSpec,
  subprotocols: Subprotocols,
  onOutput: { readonly [name: string]: Rules | undefined }
): ProtocolSpec => {
  const bySpec = new Map<SubprotocolSpec, Child>()
  const makeProofOf =
    ({ system }: GroupView, call: Position | undefined) =>
    (subprotocol: SubprotocolSpec, key: Key, proof: Signed | undefined) => {
      const embedding = bySpec.get(subprotocol)?.embedding
      if (embedding !== undefined)
        return embedding.toChildProof(embedding.find(key, system, call), proof)
      throw new InvalidStepError(`passed a value to proofOf that is not in "subprotocols"`)
    }
  for (const [name, subprotocol] of Object.entries(subprotocols)) {
    const { key: fields, parameters: override } = subprotocol
    const spec = withStartField(subprotocol.spec)
    const problem = bySpec.has(subprotocol)
      ? "it is listed twice; call subprotocol() once for each name"
      : findProblem(parent, name, subprotocol)
    if (problem !== undefined)
      throw new ProtocolDefinitionError(
        `invalid subprotocol "${name}" of ${parent.name}: ${problem}`
      )
    bySpec.set(subprotocol, {
      name,
      spec,
      entry: spec.methods.find((method) => method.name === subprotocol.call)!,
      embedding: new Embedding(parent, name, spec, fields),
      getParameters: (group, at, key) => {
        const { system, bodyBytesMax, parameters } = group
        return {
          ...spec.stateful?.parameters?.({ system, bodyBytesMax }),
          ...override?.({ key, system, bodyBytesMax, proofOf: makeProofOf(group, at) }, parameters)
        }
      }
    })
  }
  const children = [...bySpec.values()]
  const outputs = children.map((child) => makeOutputPhase(parent, child, onOutput[child.name]))
  const { methods, stateful = {} } = wrapHandlers(
    { ...parent, methods: [...parent.methods, ...outputs] },
    (run) => (context) => {
      const call = getPosition(context)
      return run({
        ...context,
        ...control(children, context, call),
        proofOf: makeProofOf(context, call)
      })
    }
  )
  const declarations = new Map(children.map(({ name, spec }) => [name, spec.stateful ?? {}]))
  return {
    ...parent,
    methods: [...methods, ...children.flatMap((child) => embedMethods(parent, child))],
    stateful: addChildStates(children.reduce(addDeclarations, stateful), declarations)
  }
}

/** Returns the `start` and `outputs` functions of the parent's handlers. */
const control = (children: ReadonlyArray<Child>, context: any, call: Position | undefined) => {
  const { self, system, instances } = context
  const start: { [name: string]: unknown } = {}
  const outputs: { [name: string]: unknown } = {}
  for (const { name, entry, embedding } of children) {
    start[name] = (key: Key, input: object) =>
      makeLocalMessage(`${name}.${entry.name}`, input, embedding.find(key, system, call), self)
    outputs[name] = (key: Key) => instances.getLocal(name, embedding.find(key, system, call))
  }
  return { start, outputs }
}

const findProblem = (
  parent: ProtocolSpec,
  name: string,
  { spec, call, key }: SubprotocolSpec
): string | undefined => {
  if (!/^[a-z]\w*$/.test(name) || parent.methods.some((method) => method.name === name))
    return "its name must start with a lowercase letter, and differ from every method's name"
  const entry = spec.methods.find((method) => method.name === call)
  if (entry?.call !== "multiparty") return `${spec.name} has no MULTIPARTY method "${call}"`
  if (entry.signed === true) return `${entry.fullName} is signed, but no client signs an input`
  const { stateful = {} } = spec
  const endless = (["stateMachine", "lookup"] as const).find((it) => stateful[it])
  if (endless !== undefined || Object.values(stateful.lanes ?? {}).some(isSliding))
    return `${spec.name} declares ${endless ?? "a sliding lane"}, but an instance has one output`
  if (Object.values(stateful.lanes ?? {}).some(({ perMember }) => perMember === true))
    return `${spec.name} declares a perMember lane; add a "member" field to its key instead`
  const lanes = Object.keys(parent.stateful?.lanes ?? {})
  const indexes = Object.values(key).flatMap((it) => (typeof it === "object" ? it.lane : []))
  if (indexes.length !== Math.min(1, lanes.length) || indexes.some((it) => !lanes.includes(it)))
    return lanes.length === 0
      ? "its key refers to a lane, but the protocol declares none"
      : `its key must have one field of the form { lane }, with one of ${lanes.join(", ")}`
  const invalid = Object.entries(key).find(([, it]) => !isKeyField(it))
  if (invalid !== undefined)
    return `field "${invalid[0]}" of its key must be "member" or 1 to ${LIMITS.laneWindowMax}`
  const owners = Object.values(key).filter((it) => it === "member")
  if (parent.stateful?.lanes?.[indexes[0]!]?.perMember === true && owners.length !== 1)
    return `its key must have one "member" field, which selects a sequence of "${indexes[0]}"`
  const keys = Math.max(...spec.methods.map(({ nested }) => nested?.keys ?? 1))
  const { span } = new Embedding(parent, name, spec, key)
  return keys * span > KEYS_MAX ? "it has too many keys; remove a field from its key" : undefined
}

const isSliding = (lane: { readonly manualWatermark?: boolean; readonly grows?: string }) =>
  lane.manualWatermark === true || lane.grows !== undefined

const isKeyField = (field: KeyFields[string]): boolean =>
  typeof field === "number"
    ? Number.isInteger(field) && field >= 1 && field <= LIMITS.laneWindowMax
    : field === "member" || typeof field === "object"

// ---------------------------------------------------------------- phases

/** @param phase the child's phase, or `undefined` for its input and output */
const makeNesting = ({ name, spec, embedding }: Child, phase?: MethodSpec): Nesting => {
  const { lane, rounds = 1 } = phase === undefined ? {} : getPhaseSpec(phase)
  const inner = phase?.nested
  const own = inner?.rounds ?? (lane === undefined ? rounds : spec.stateful?.lanes?.[lane]?.rounds)
  const keys = inner?.keys ?? 1
  return {
    keys: keys * embedding.span,
    rounds: own ?? 1,
    isLocal: phase === undefined || inner?.isLocal === true,
    locate: (message, at) => {
      const position = phase ? locate(phase, message, embedding.toChild(at, lane)) : CHILD_CALL
      const { index, round } = position
      const isRound = Number.isInteger(round) && round >= 0
      if (isRound && embedding.hasIndex(position)) return embedding.toParent(at, position)
      throw new InvalidStepError(`used invalid index ${index} or round ${round} in ${name}`)
    },
    listKeys: (size) =>
      (inner?.listKeys(size) ?? [0]).flatMap((key) =>
        embedding.listRounds(size).map((round) => key * embedding.span + round)
      ),
    formatKey: (at, system) =>
      embedding.getKey(at, system) === undefined
        ? []
        : [
            ...embedding.formatKey(at, system),
            ...(inner?.formatKey(embedding.toChild(at), system) ?? [])
          ]
  }
}

const inLane = ({ embedding: { lane } }: Child) => lane !== undefined && { lane }

/**
 * Returns the local phase whose message is the child's output, and whose handler is the parent's.
 */
const makeOutputPhase = (parent: ProtocolSpec, child: Child, rules: Rules = []): MethodSpec => {
  const { name, entry, embedding } = child
  const each = [rules].flat().map(
    (run): HandlerFunction =>
      (context) =>
        run({
          ...context,
          key: embedding.getKey(getPosition(context, embedding.lane)!, context.system),
          output: context.message,
          round: 0,
          seen: (phase: string, round = 0) => context.seen(phase, round)
        })
  )
  return {
    name,
    fullName: `${parent.name}/${name}`,
    call: "phase",
    input: entry.output,
    output: entry.output,
    forwards: listNames(parent, "phase"),
    replies: listNames(parent, "multiparty"),
    handler: { ...inLane(child), each: each.length > 1 ? each : (each[0] ?? (() => [])) },
    nested: makeNesting(child)
  }
}

/** Returns the child's phases, and the local phase whose message is its input. */
const embedMethods = (parent: ProtocolSpec, child: Child): ReadonlyArray<MethodSpec> => {
  const { name, spec, entry, embedding } = child
  const toPhase = (method: MethodSpec, handler: PhaseSpec): MethodSpec => ({
    ...method,
    name: `${name}.${method.name}`,
    fullName: embedding.toFullName(method),
    call: "phase",
    forwards: method.forwards.map((phase) => `${name}.${phase}`),
    replies: listNames(parent, "multiparty"),
    handler: { ...inLane(child), ...handler },
    nested: makeNesting(child, method === entry ? undefined : method)
  })
  const each = [
    ...makeStartRules(child),
    wrapHandler(child, entry, entry.handler as HandlerFunction)
  ]
  const { proofs: _, ...input } = toPhase(entry, { each: each.length > 1 ? each : each[0]! })
  const phases = spec.methods.filter(({ call }) => call === "phase")
  return [
    input,
    ...phases.map((phase): MethodSpec => {
      const { lane } = getPhaseSpec(phase)
      const { proofs } = phase
      return {
        ...toPhase(phase, embedHandler(child, phase)),
        ...(proofs && {
          proofs: (message, at) =>
            toParentProofs(embedding, at!, proofs(message, embedding.toChild(at!, lane)))
        })
      }
    })
  ]
}

const embedHandler = (child: Child, phase: MethodSpec): PhaseSpec => {
  const { name, spec, embedding } = child
  const handler = wrapRules(phase.handler, (run) => wrapHandler(child, phase, run))
  const { lane, index, round, rounds, isValid, agreed, heard, ...rest }: PhaseSpec =
    typeof handler === "function" ? { each: handler } : handler
  const { quorums = {} } = spec.stateful ?? {}
  const qualify = (rules: RulesByQuorum): RulesByQuorum =>
    typeof rules === "function" || Array.isArray(rules)
      ? rules
      : mapKeys(rules, (quorum) => (Object.hasOwn(quorums, quorum) ? `${name}.${quorum}` : quorum))
  // Rules run in order, but a threshold-signed phase has only "agreed" rules for one quorum.
  const starts = makeStartRules(child)
  const rules = {
    ...rest,
    ...(agreed && { agreed: qualify(agreed) }),
    ...(heard && { heard: qualify(heard) })
  }
  const first = phase.isThreshold
    ? { agreed: [...starts, ...getRules(rules).map(({ run }) => run)] }
    : { each: [...starts, ...[rest.each ?? []].flat()] }
  return {
    ...rules,
    ...(starts.length > 0 && first),
    isValid: (received, position) => {
      const at = position!
      const key = embedding.getKey(at, received.system)
      if (key === undefined || isValid === undefined) return key !== undefined
      const parameters = child.getParameters(received, at, key)
      return isValid({ ...received, parameters }, embedding.toChild(at, lane))
    }
  }
}

const mapKeys = <A extends object>(record: A, map: (name: string) => string): A =>
  Object.fromEntries(Object.entries(record).map(([name, it]) => [map(name), it])) as A

// ---------------------------------------------------------------- declarations

/** Adds a child's timers and requirements to those of its parent. */
const addDeclarations = (parent: StatefulSpec, child: Child): StatefulSpec => {
  const { stateful = {} } = child.spec
  const { quorums = {}, intersecting = [], onTurnEnd, checkGroup, lanes = {} } = stateful
  const qualify = (name: string) => `${child.name}.${name}`
  const timers = Object.entries({ ...stateful.timers, ...(onTurnEnd && { [TURN_END]: onTurnEnd }) })
  const durable = Object.keys(lanes).length > 0 || stateful.requires?.durable === true
  return {
    ...parent,
    timers: {
      ...parent.timers,
      ...Object.fromEntries(timers.map(([it, run]) => [qualify(it), wrapHandler(child, it, run)]))
    },
    requires: mergeRequirements(parent.requires, { ...stateful.requires, durable }, child),
    quorums: { ...parent.quorums, ...mapKeys(quorums, qualify) },
    intersecting: [
      ...(parent.intersecting ?? []),
      ...intersecting.map(
        (names) => names.map((it) => (it === "quorum" ? it : qualify(it))) as [string, string]
      )
    ],
    checkGroup: (system) => parent.checkGroup?.(system) ?? checkGroup?.(system)
  }
}

const mergeRequirements = (
  a: Requirements = {},
  b: Requirements,
  { name }: Child
): Requirements => {
  if (a.faults !== undefined && b.faults !== undefined && a.faults !== b.faults)
    throw new ProtocolDefinitionError(
      `subprotocol "${name}" requires ${b.faults} faults, but its parent requires ${a.faults}`
    )
  return {
    ...a,
    ...b,
    durable: a.durable === true || b.durable === true,
    unweighted: a.unweighted === true || b.unweighted === true,
    listedClients: a.listedClients === true || b.listedClients === true,
    ...(a.delayMsMax && b.delayMsMax && { delayMsMax: Math.min(a.delayMsMax, b.delayMsMax) }),
    ...(a.nodesMin && b.nodesMin && { nodesMin: (f) => Math.max(a.nodesMin!(f), b.nodesMin!(f)) })
  }
}
