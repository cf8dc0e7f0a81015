/**
 * Parses the Protobuf options of a service's methods at run time. `protoc-gen-quorate` parses the
 * same options to generate the service's types, so the two parsers must agree. Otherwise a handler
 * could compile and still be rejected by the node.
 */

import { type DescMethod, type DescService, getOption } from "@bufbuild/protobuf"
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt"
import {
  Call,
  call,
  forwards,
  max_bytes,
  OnCancel,
  on_cancel,
  Scheme,
  scheme,
  signed
} from "../../gen/quorate/v1/options_pb.ts"
import { DECODING_LIMITS } from "../base/limits.ts"
import { ProtocolDefinitionError } from "../server/engine/types/protocol.ts"
import type { CallKind } from "../wire/messages/message.ts"
import { getMethodId, type MethodId } from "../wire/messages/message.ts"

export interface MethodInfo {
  readonly desc: DescMethod
  /** The local name, such as `"preAccept"`. */
  readonly name: string
  /** The full name, in the form `package.Service/Method`. */
  readonly fullName: string
  readonly id: MethodId
  readonly call: CallKind
  /** The local names of the phases that the method may forward to. */
  readonly forwards: ReadonlyArray<string>
  /** For a phase, the local names of the client methods that it can reply to. */
  readonly replies: ReadonlyArray<string>
  /** Whether a node abandons a `MULTIPARTY` call when it is canceled or times out. */
  readonly abandon: boolean
  /** Whether authors sign the messages of a phase, or clients sign the requests of a call. */
  readonly signed: boolean
  /** Whether the phase sets `scheme = THRESHOLD`. */
  readonly isThreshold: boolean
  /** The maximum size of a phase's messages. Other methods have none of their own. */
  readonly maxBytes: number | undefined
  /** Whether the method sets `idempotency_level = NO_SIDE_EFFECTS`. */
  readonly readOnly: boolean
  /** Whether the method is server-streaming, which only `RPC` and `QUORUM` methods can be. */
  readonly streams: boolean
}

const KINDS: { readonly [number: number]: CallKind } = {
  [Call.CALL_UNSPECIFIED]: "rpc",
  [Call.RPC]: "rpc",
  [Call.UNICAST]: "unicast",
  [Call.MULTICAST]: "multicast",
  [Call.QUORUM]: "quorum",
  [Call.MULTIPARTY]: "multiparty",
  [Call.PHASE]: "phase"
}
/** The value of the `forwards` option that allows no phases. An empty list allows every phase. */
const NONE = "none"

const methodCache = new WeakMap<DescService, ReadonlyArray<MethodInfo>>()

/** @throws ProtocolDefinitionError for options that `protoc-gen-quorate` would have rejected */
export const getMethods = (service: DescService): ReadonlyArray<MethodInfo> => {
  const cached = methodCache.get(service)
  if (cached !== undefined) return cached
  const methods = parseMethods(service)
  methodCache.set(service, methods)
  return methods
}

const parseMethods = (service: DescService): ReadonlyArray<MethodInfo> => {
  const phases = service.methods.filter((m) => parseKind(m) === "phase")
  const targets = new Map(service.methods.map((m) => [m, parseForwards(m, phases)]))
  const calls = service.methods.filter((m) => parseKind(m) === "multiparty")
  const reach = new Map(calls.map((m) => [m, findReachable(m, targets)]))
  return service.methods.map((desc) => {
    const fullName = `${service.typeName}/${desc.name}`
    const kind = parseKind(desc)
    return {
      desc,
      name: desc.localName,
      fullName,
      id: getMethodId(fullName),
      call: kind,
      forwards: targets.get(desc)!.map((m) => m.localName),
      replies: kind === "phase" ? findReplyTargets(desc, calls, reach) : [],
      abandon: parseAbandon(desc, kind),
      signed: parseSigned(desc, kind),
      isThreshold: parseIsThreshold(desc, kind),
      maxBytes: parseMaxBytes(desc, kind),
      readOnly: desc.idempotency === MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS,
      streams: desc.methodKind !== "unary"
    }
  })
}

const makeMethodError = (method: DescMethod, problem: string): ProtocolDefinitionError =>
  new ProtocolDefinitionError(`${method.parent.typeName}.${method.name} ${problem}`)

const parseKind = (method: DescMethod): CallKind => {
  const kind = KINDS[getOption(method, call)]
  if (kind === undefined) throw makeMethodError(method, "has an unknown call type; upgrade Quorate")
  const mayStream = kind === "rpc" || kind === "quorum"
  if (method.methodKind === "unary" || (mayStream && method.methodKind === "server_streaming"))
    return kind
  throw makeMethodError(
    method,
    "is a streaming method, but only server streaming on RPC and QUORUM methods is supported"
  )
}

const parseAbandon = (method: DescMethod, kind: CallKind): boolean => {
  const abandons = getOption(method, on_cancel) === OnCancel.ABANDON
  if (!abandons || kind === "multiparty") return abandons
  throw makeMethodError(method, "sets on_cancel, which applies only to MULTIPARTY methods")
}

const parseSigned = (method: DescMethod, kind: CallKind): boolean => {
  const isSigned = getOption(method, signed)
  if (!isSigned || kind === "phase" || kind === "multiparty") return isSigned
  throw makeMethodError(method, "sets signed, which applies only to MULTIPARTY and PHASE methods")
}

const parseIsThreshold = (method: DescMethod, kind: CallKind): boolean => {
  const value = getOption(method, scheme)
  if (value === Scheme.SCHEME_UNSPECIFIED) return false
  if (value !== Scheme.THRESHOLD)
    throw makeMethodError(method, "has an unknown scheme; upgrade Quorate")
  if (kind === "phase" && getOption(method, signed)) return true
  throw makeMethodError(method, "sets scheme, which applies only to signed PHASE methods")
}

const parseMaxBytes = (method: DescMethod, kind: CallKind): number | undefined => {
  const bytes = getOption(method, max_bytes)
  if (kind === "phase") return bytes || DECODING_LIMITS.phaseBytesDefault
  if (bytes === 0) return undefined
  throw makeMethodError(method, "sets max_bytes, which applies only to PHASE methods")
}

const parseForwards = (
  method: DescMethod,
  phases: ReadonlyArray<DescMethod>
): ReadonlyArray<DescMethod> => {
  const kind = parseKind(method)
  if (kind !== "multiparty" && kind !== "phase") return []
  const names: ReadonlyArray<string> = getOption(method, forwards)
  if (names.length === 0) return phases
  if (names.length === 1 && names[0] === NONE) return []
  return names.map((name) => {
    const phase = phases.find((p) => p.name === name)
    if (phase === undefined) throw makeMethodError(method, `forwards to unknown phase ${name}`)
    return phase
  })
}

const findReachable = (
  start: DescMethod,
  targets: ReadonlyMap<DescMethod, ReadonlyArray<DescMethod>>
): ReadonlySet<DescMethod> => {
  const seen = new Set<DescMethod>()
  const stack = [...targets.get(start)!]
  for (let next = stack.pop(); next !== undefined; next = stack.pop()) {
    if (seen.has(next)) continue
    seen.add(next)
    stack.push(...targets.get(next)!)
  }
  return seen
}

/**
 * Returns the client methods that a phase may reply to: those whose `forwards` options lead to the
 * phase, directly or through other phases. If no client method leads to the phase, a timer or hook
 * must start it, and it may reply to any of them.
 */
const findReplyTargets = (
  phase: DescMethod,
  calls: ReadonlyArray<DescMethod>,
  reach: ReadonlyMap<DescMethod, ReadonlySet<DescMethod>>
): ReadonlyArray<string> => {
  const reachingCalls = calls.filter((m) => reach.get(m)!.has(phase))
  return (reachingCalls.length === 0 ? calls : reachingCalls).map((m) => m.localName)
}
