/**
 * Compiles a service descriptor, its handlers and its stateful declarations into the `ProtocolSpec`
 * that the engine runs. It replaces schemas with codecs and expands the shorthand forms of the
 * typed API, so that the engine does not need to read Protobuf descriptors.
 *
 * In a protocol with lanes, every phase names its lane and has an `index` function that maps a
 * message to an instance.
 */
import type { DescMessage, DescService } from "@bufbuild/protobuf"
import type { compose, SubprotocolSpec } from "../server/engine/subprotocols/compose.ts"
import type { CallId } from "../server/engine/types/directive.ts"
import type {
  AnyHandler,
  Declarations,
  HandlerFunction,
  MethodSpec,
  ProtocolSpec,
  StatefulSpec,
  StateMachineOptions,
  StateMachineSpec
} from "../server/engine/types/protocol.ts"
import { ProtocolDefinitionError } from "../server/engine/types/protocol.ts"
import { isStanding } from "../server/engine/voting/lanes.ts"
import { addCheckpointPhases } from "./checkpointPhases.ts"
import { getCodec } from "./codec.ts"
import { type AnyEvolve, compileRecords } from "./compileRecords.ts"
import { findNarrowIndex, formatCounterField } from "./counters.ts"
import { listProofFields, makeProofFinder } from "./findProofs.ts"
import { getMethods, type MethodInfo } from "./methodOptions.ts"
import { makeStreamMethod } from "./streamMethod.ts"

/** `Stateful` with its type parameters erased. */
export interface AnyStateful extends Declarations<DescMessage> {
  readonly evolve?: AnyEvolve
  readonly subprotocols?: { readonly [name: string]: SubprotocolSpec & { compose: typeof compose } }
  readonly stateMachine?: StateMachineOptions<DescMessage> & Pick<StateMachineSpec, "apply">
}
export interface AnyHandlers {
  readonly [method: string]: AnyHandler
}

/** @throws ProtocolDefinitionError for an invalid definition that the types did not catch */
export const compileProtocol = (
  descriptor: DescService,
  handlers: AnyHandlers,
  stateful: AnyStateful | undefined
): ProtocolSpec => {
  const name = descriptor.typeName
  const infos = getMethods(descriptor)
  const lanes = Object.keys(stateful?.lanes ?? {})
  const children = stateful?.subprotocols ?? {}
  for (const key of Object.keys(handlers)) {
    if (key in children || infos.some((info) => info.name === key)) continue
    const known = infos.map((info) => info.name).join(", ")
    const hint = /^(on[A-Z]|timers$)/.test(key)
      ? "timers and hooks belong in the first argument of protocol(), before the handlers"
      : `expected one of ${known}`
    throw new ProtocolDefinitionError(`unknown method "${key}" in the handlers of ${name}; ${hint}`)
  }
  if (stateful?.stateMachine !== undefined && lanes.length === 0) {
    throw new ProtocolDefinitionError(
      `${name} has a state machine but no lane; declare a lane in "lanes"`
    )
  }
  const stateMachineLane = stateful?.stateMachine?.lane
  if (stateMachineLane !== undefined && !lanes.includes(stateMachineLane)) {
    throw new ProtocolDefinitionError(
      `unknown lane "${stateMachineLane}" for the state machine of ${name}; declare it in "lanes"`
    )
  }
  if (
    stateful?.stateMachine &&
    stateful.lanes![stateMachineLane ?? lanes[0]!]!.perMember === true
  ) {
    throw new ProtocolDefinitionError(
      `the state machine of ${name} needs one order, but its lane is perMember; ` +
        'set its "lane" to an ordinary lane'
    )
  }
  const methods = infos.map((info): MethodSpec => {
    const handler = handlers[info.name]
    if (handler === undefined) {
      const hint = `add "${info.name}" to the protocol's handlers`
      throw new ProtocolDefinitionError(`missing handler for ${info.fullName}; ${hint}`)
    }
    checkHandlerShape(info, handler, lanes)
    checkIndexWidth(info, handler, stateful)
    const proofs = makeProofFinder(info.desc.input)
    return {
      name: info.name,
      fullName: info.fullName,
      call: info.call,
      input: getCodec(info.desc.input),
      output: getCodec(info.desc.output),
      forwards: info.forwards,
      replies: info.replies,
      ...(info.abandon && { abandon: true }),
      handler,
      signed: info.signed,
      ...(info.isThreshold && { isThreshold: true }),
      ...(info.maxBytes !== undefined && { maxBytes: info.maxBytes }),
      readOnly: info.readOnly,
      ...(proofs && { proofs, proofFields: listProofFields(info.desc.input).join() }),
      ...(info.streams && makeStreamMethod(info.desc, handler as HandlerFunction, proofs))
    }
  })
  if (stateful === undefined) return { name, methods }
  const spec = addCheckpointPhases({ name, methods, stateful: compileStateful(name, stateful) })
  return Object.values(children)[0]?.compose(spec, children, handlers as never) ?? spec
}

const checkHandlerShape = (
  info: MethodInfo,
  handler: AnyHandler,
  lanes: ReadonlyArray<string>
): void => {
  const isFunction = typeof handler === "function"
  if (info.call !== "phase") {
    if (isFunction) return
    throw new ProtocolDefinitionError(
      `invalid handler for ${info.fullName}: expected a function, ` +
        "because it is not a PHASE method"
    )
  }
  const lane = isFunction ? undefined : handler.lane
  if (lane === undefined && lanes.length > 0) {
    throw new ProtocolDefinitionError(
      `missing "lane" for ${info.fullName}; expected one of ${lanes.join(", ")}`
    )
  }
}

/**
 * Rejects a phase that reads its index from a 32-bit field, which would eventually overflow. A
 * standing lane is exempt, because its instances never finish and its indexes do not advance.
 */
const checkIndexWidth = (
  { desc, fullName }: MethodInfo,
  handler: AnyHandler,
  stateful: AnyStateful | undefined
): void => {
  if (typeof handler === "function" || handler.index === undefined) return
  const lane = stateful?.lanes?.[handler.lane ?? ""]
  if (lane === undefined || isStanding(lane)) return
  const field = findNarrowIndex(desc.input, handler.index)
  if (field === undefined) return
  throw new ProtocolDefinitionError(
    `${fullName} indexes lane "${handler.lane}" by the 32-bit ${field}, which would overflow; ` +
      `declare it as "${formatCounterField(field)}"`
  )
}

const compileStateful = (name: string, stateful: AnyStateful): StatefulSpec => {
  const { record, evolve, stateMachine, timers, subprotocols: _, ...unchanged } = stateful
  return {
    ...unchanged,
    ...(timers && { timers: compileTimers(timers) }),
    ...compileRecords(name, stateful.state !== undefined, record, evolve),
    ...(stateMachine && { stateMachine: compileStateMachine(stateMachine) })
  }
}

/** Passes the argument of `setTimer` as a second parameter, so that handlers can annotate it. */
const compileTimers = (
  timers: NonNullable<AnyStateful["timers"]>
): NonNullable<StatefulSpec["timers"]> =>
  Object.fromEntries(
    Object.entries(timers).map(([name, run]) => [name, (context) => run(context, context.argument)])
  )

const compileStateMachine = (
  stateMachine: NonNullable<AnyStateful["stateMachine"]>
): StateMachineSpec => {
  const { command } = stateMachine
  const callField = command.fields.find(
    ({ fieldKind, message }) => fieldKind === "message" && message.typeName === "quorate.v1.CallId"
  )
  return {
    ...stateMachine,
    command: getCodec(command),
    ...(callField && {
      getCall: (decoded: { [name: string]: CallId }) => decoded[callField.localName]
    })
  }
}
