/**
 * Reads and validates the Quorate options of a service. The library reads the same options at run
 * time, so the two interpretations must agree.
 *
 * A client calls a MULTIPARTY method, and the nodes then exchange PHASE messages among themselves
 * until they reply. The `forwards` option lists the phases that a method's handler may send next.
 */
import {
  type DescEnum,
  type DescField,
  type DescFile,
  type DescMessage,
  type DescMethod,
  type DescService,
  getOption,
  hasOption
} from "@bufbuild/protobuf"
import { nestedTypes } from "@bufbuild/protobuf/reflect"
import {
  call,
  forwards,
  max_bytes,
  on_cancel,
  Scheme,
  scheme,
  signed
} from "./gen/quorate/v1/options_pb.ts"

export type Kind = "rpc" | "unicast" | "multicast" | "quorum" | "multiparty" | "phase"
// Indexed by the value of quorate.v1.Call. Zero means that the option is not set.
const KINDS: ReadonlyArray<Kind> = [
  "rpc",
  "rpc",
  "unicast",
  "multicast",
  "quorum",
  "multiparty",
  "phase"
]
/** Omits `max_bytes`, which a replicated service may set too. */
const OPTIONS = [call, forwards, signed, on_cancel, scheme]
/** The `forwards` value which declares that a method forwards to no phase. */
const NONE = "none"

export interface Method {
  readonly kind: Kind
  readonly desc: DescMethod
  /** The local names of the phases that this method may forward to. */
  readonly forwards: ReadonlyArray<string>
  /** The local names of the calls that this phase may reply to. Empty for other call types. */
  readonly replies: ReadonlyArray<string>
  /** Whether the method returns a stream, which only RPC and QUORUM methods may do. */
  readonly streams: boolean
}

type NamedDesc = DescMethod | DescService | DescMessage | DescEnum

/** Collects all problems, so that one run reports them together. */
export class Diagnostics {
  readonly lines: Array<string> = []

  /** Adds a line such as `b/b.proto:7: S.A <problem>`. */
  add(desc: NamedDesc, problem: string): void {
    const file = desc.kind === "rpc" ? desc.parent.file : desc.file
    const name = desc.kind === "rpc" ? `${desc.parent.name}.${desc.name}` : desc.name
    this.lines.push(`${file.proto.name}:${getSourceLine(desc, file)}: ${name} ${problem}`)
  }
}

/** Returns the SourceCodeInfo path, which alternates descriptor.proto field numbers and indexes. */
const getSourcePath = (desc: NamedDesc): ReadonlyArray<number> => {
  switch (desc.kind) {
    case "rpc":
      return [...getSourcePath(desc.parent), 2, desc.parent.methods.indexOf(desc)]
    case "service":
      return [6, desc.file.services.indexOf(desc)]
    case "message":
      return desc.parent === undefined
        ? [4, desc.file.messages.indexOf(desc)]
        : [...getSourcePath(desc.parent), 3, desc.parent.nestedMessages.indexOf(desc)]
    case "enum":
      return desc.parent === undefined
        ? [5, desc.file.enums.indexOf(desc)]
        : [...getSourcePath(desc.parent), 4, desc.parent.nestedEnums.indexOf(desc)]
  }
}

const getSourceLine = (desc: NamedDesc, file: DescFile): number | "?" => {
  const path = getSourcePath(desc).join()
  const location = file.proto.sourceCodeInfo?.location.find((l) => l.path.join() === path)
  const line = location?.span[0]
  return line === undefined ? "?" : line + 1
}

/** Returns false for a service without Quorate options, which is left to other plugins. */
export const hasQuorateOptions = (service: DescService): boolean =>
  service.methods.some((method) => OPTIONS.some((option) => hasOption(method, option)))

/** Returns true if a method sets `max_bytes`, as those of a replicated service may. */
export const boundsResponses = (service: DescService): boolean =>
  service.methods.some((method) => hasOption(method, max_bytes))

/** Reads a service's methods. The result is valid only if nothing was added to `problems`. */
export const readService = (service: DescService, problems: Diagnostics): ReadonlyArray<Method> => {
  checkNames(service, problems)
  const kinds = new Map(service.methods.map((m) => [m, readKind(m, problems)]))
  const phases = service.methods.filter((m) => kinds.get(m) === "phase")
  const methods = service.methods.map((desc): Method => {
    const kind = kinds.get(desc)!
    if (kind === "phase") checkPhase(desc, problems)
    checkSigned(desc, kind, problems)
    checkScheme(desc, kind, problems)
    checkMaxBytes(desc, kind, problems)
    if (hasOption(desc, on_cancel) && kind !== "multiparty") {
      const problem = `sets on_cancel but has call type ${kind.toUpperCase()}`
      problems.add(desc, `${problem}; remove the option, which applies only to MULTIPARTY methods`)
    }
    const streams = desc.methodKind !== "unary"
    return {
      kind,
      desc,
      forwards: readForwards(desc, kind, phases, problems),
      replies: [],
      streams
    }
  })
  return methods.map((m) =>
    m.kind === "phase" ? { ...m, replies: findOriginCalls(m, methods) } : m
  )
}

const readKind = (method: DescMethod, problems: Diagnostics): Kind => {
  const number = getOption(method, call)
  const kind = KINDS[number]
  if (kind === undefined) {
    problems.add(method, `has unknown call type ${number}; upgrade protoc-gen-quorate`)
    return "rpc"
  }
  const mayStream = kind === "rpc" || kind === "quorum"
  if (method.methodKind === "unary") return kind
  if (mayStream && method.methodKind === "server_streaming") return kind
  const restriction = "only server streaming on RPC and QUORUM methods is supported"
  const hint = "make the method unary or move it to a service without Quorate options"
  problems.add(method, `is a streaming ${kind.toUpperCase()} method, but ${restriction}; ${hint}`)
  return kind
}

const checkSigned = (method: DescMethod, kind: Kind, problems: Diagnostics): void => {
  if (!getOption(method, signed) || kind === "phase") return
  if (kind !== "multiparty") {
    const problem = `sets signed but has call type ${kind.toUpperCase()}`
    problems.add(
      method,
      `${problem}; remove the option, which applies only to MULTIPARTY and PHASE methods`
    )
  }
  checkEncoding(method, "signed requests", problems)
}

const checkScheme = (method: DescMethod, kind: Kind, problems: Diagnostics): void => {
  const number: number = getOption(method, scheme)
  if (number === Scheme.SCHEME_UNSPECIFIED) return
  if (number !== Scheme.THRESHOLD) {
    problems.add(method, `has unknown scheme ${number}; upgrade protoc-gen-quorate`)
  } else if (kind !== "phase") {
    const problem = `sets scheme but has call type ${kind.toUpperCase()}`
    problems.add(method, `${problem}; remove the option, which applies only to PHASE methods`)
  } else if (!getOption(method, signed)) {
    problems.add(method, "sets scheme but is not signed; add option (quorate.v1.signed) = true")
  }
}

/** The default of the `bodyBytesMax` limit, which applies to every message. */
const BODY_BYTES_MAX = 1_048_576

const checkMaxBytes = (method: DescMethod, kind: Kind, problems: Diagnostics): void => {
  const bytes = getOption(method, max_bytes)
  if (bytes > 0 && kind !== "phase") {
    const problem = `sets max_bytes but has call type ${kind.toUpperCase()}`
    problems.add(method, `${problem}; remove the option, which applies only to PHASE methods`)
  } else if (bytes > BODY_BYTES_MAX) {
    problems.add(method, `sets max_bytes to ${bytes}; expected at most ${BODY_BYTES_MAX}`)
  }
}

const checkPhase = (phase: DescMethod, problems: Diagnostics): void => {
  if (phase.name === NONE) {
    problems.add(
      phase,
      'uses the phase name "none", which is reserved by the forwards option; rename the method'
    )
  }
  checkEncoding(phase, "phase messages", problems)
}

const checkEncoding = (method: DescMethod, subject: string, problems: Diagnostics): void => {
  const fields = findNoncanonical(method.input, new Set())
  if (fields === undefined) return
  const path = [method.input.name, ...fields.map((field) => field.name)].join(".")
  const [kind, hint] =
    fields.at(-1)?.fieldKind === "map"
      ? ["map field", "use a repeated key-value message and sort it before sending"]
      : ["extensions in", "replace the extension range with ordinary fields"]
  problems.add(
    method,
    `contains ${kind} ${path}, but ${subject} require a deterministic encoding; ${hint}`
  )
}

/** Returns the path to the first map field or extendable message, searching nested messages too. */
const findNoncanonical = (
  message: DescMessage,
  seen: Set<DescMessage>
): ReadonlyArray<DescField> | undefined => {
  if (seen.has(message)) return undefined
  seen.add(message)
  if (message.proto.extensionRange.length > 0) return []
  for (const field of message.fields) {
    if (field.fieldKind === "map") return [field]
    if (field.message === undefined) continue
    const below = findNoncanonical(field.message, seen)
    if (below !== undefined) return [field, ...below]
  }
  return undefined
}

const readForwards = (
  method: DescMethod,
  kind: Kind,
  phases: ReadonlyArray<DescMethod>,
  problems: Diagnostics
): ReadonlyArray<string> => {
  const names = getOption(method, forwards)
  if (kind !== "multiparty" && kind !== "phase") {
    if (names.length === 0) return []
    const reason = `sets forwards (${names.join(", ")}) but has call type ${kind.toUpperCase()}`
    problems.add(
      method,
      `${reason}; remove the option, which applies only to MULTIPARTY and PHASE methods`
    )
    return []
  }
  if (names.length === 0) return phases.map((p) => p.localName)
  if (names.length === 1 && names[0] === NONE) return []
  const targets = new Set<string>()
  for (const name of names) {
    const phase = phases.find((p) => p.name === name)
    if (name === NONE) {
      const hint = 'remove either "none" or the phases'
      problems.add(method, `combines "none" with other values in forwards; ${hint}`)
    } else if (phase === undefined) {
      const list = phases.length === 0 ? "none" : phases.map((p) => p.name).join(", ")
      problems.add(method, `forwards to unknown phase ${name}; available phases: ${list}`)
    } else if (targets.has(phase.localName)) {
      problems.add(method, `lists ${name} twice in forwards; remove the duplicate`)
    } else targets.add(phase.localName)
  }
  return [...targets]
}

/**
 * Returns the multiparty calls that a phase may reply to: those that reach it through `forwards`.
 * A phase that no call reaches can only be started by a timer, so it may reply to any call.
 */
const findOriginCalls = (phase: Method, methods: ReadonlyArray<Method>): ReadonlyArray<string> => {
  const calls = methods.filter((m) => m.kind === "multiparty")
  const origins = calls.filter((start) =>
    findReachablePhases(start, methods).has(phase.desc.localName)
  )
  return (origins.length === 0 ? calls : origins).map((m) => m.desc.localName)
}

const findReachablePhases = (
  start: Method,
  methods: ReadonlyArray<Method>
): ReadonlySet<string> => {
  const seen = new Set<string>()
  const pending = [...start.forwards]
  for (let name = pending.pop(); name !== undefined; name = pending.pop()) {
    if (seen.has(name)) continue
    seen.add(name)
    pending.push(...(methods.find((m) => m.desc.localName === name)?.forwards ?? []))
  }
  return seen
}

/** Finds names that the generated code would declare twice. */
const checkNames = (service: DescService, problems: Diagnostics): void => {
  const printed = [`${service.name}Client`, `${service.name}Methods`]
  for (const type of nestedTypes(service.file)) {
    if (type.kind === "extension" || !printed.includes(getGeneratedName(type))) continue
    problems.add(
      type,
      `conflicts with an interface generated for service ${service.name}; rename the type`
    )
  }
  const locals = new Map<string, DescMethod>()
  for (const method of service.methods) {
    const other = locals.get(method.localName)
    if (other === undefined) locals.set(method.localName, method)
    else
      problems.add(
        method,
        `and ${other.name} both generate the TypeScript name ` +
          `${method.localName}; rename one method`
      )
  }
}

const getGeneratedName = (type: { readonly typeName: string; readonly file: DescFile }): string => {
  const pkg = type.file.proto.package
  const local = pkg === "" ? type.typeName : type.typeName.slice(pkg.length + 1)
  return local.replaceAll(".", "_")
}
