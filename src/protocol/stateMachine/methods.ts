/** The methods of a replicated service, and the parser that finds the method of an operation. */
import type { DescMethod, DescService } from "@bufbuild/protobuf"
import { Backup } from "../../../gen/quorate/v1/backup_pb.ts"
import { type Invocation, InvocationSchema } from "../../../gen/quorate/v1/invocation_pb.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { getCodec } from "../codec.ts"
import { findUnknown, listFieldIds } from "../knownFields.ts"
import { decodeBundle } from "./bundles.ts"
import { formatMethod, getId, isRead } from "./encoding.ts"

/** A method's function, whose types `Definition` has checked. */
type Implementation = (state: any, request: any, context: any) => object | undefined
type Implementations = { readonly [name: string]: Implementation | undefined }

interface Method {
  readonly desc: DescMethod
  /** `undefined` for the methods of `Backup`, which need more than a method's context. */
  readonly run: Implementation | undefined
}

export interface ParsedCall extends Method {
  readonly invocation: Invocation
  readonly request: object
}

export class MethodTable {
  private readonly service: DescService
  private readonly methods = new Map<number, Method>()

  /** @throws TypeError if the functions do not match the service */
  constructor(service: DescService, writes: Implementations, reads: Implementations = {}) {
    this.service = service
    for (const desc of Backup.methods) this.methods.set(getId(desc), { desc, run: undefined })
    for (const desc of service.methods) {
      const [run, misplaced] = (isRead(desc) ? [reads, writes] : [writes, reads]).map((all) =>
        Object.hasOwn(all, desc.localName) ? all[desc.localName] : undefined
      )
      const problem = this.findProblem(desc, run, misplaced !== undefined)
      if (problem !== undefined) throw new TypeError(`${formatMethod(desc)} ${problem}`)
      this.methods.set(getId(desc), { desc, run })
    }
  }

  private findProblem(desc: DescMethod, run: Implementation | undefined, isMisplaced: boolean) {
    const [place, verb] = isRead(desc) ? ["reads", "has"] : ["writes", "does not have"]
    if (desc.methodKind !== "unary") return "streams, but a replicated method must be unary"
    if (isMisplaced)
      return `belongs in "${place}", because it ${verb} "idempotency_level = NO_SIDE_EFFECTS"`
    if (run === undefined) return `has no function; add "${desc.localName}" to "${place}"`
    if (run.constructor.name === "AsyncFunction") return "is async, but must be synchronous"
    return this.methods.has(getId(desc)) ? "has the ID of another method; rename it" : undefined
  }

  /** Identifies every method, field and enum value that this node can interpret. */
  listIds(): Array<number> {
    return [
      ...new Set(this.service.methods.flatMap((it) => [getId(it), ...listFieldIds(it.input)]))
    ]
  }

  /**
   * Describes what this node cannot interpret in a call or a bundle, if anything.
   *
   * @param excluded the IDs to treat as unknown, because another node lacks them
   */
  findInvalid(content: Uint8Array, excluded?: ReadonlySet<number>): string | undefined {
    const parts = decodeBundle(content)
    for (const part of parts ?? [content]) {
      const call = this.parse(part, excluded)
      if (typeof call === "string") return call
      if (parts !== undefined && (call.run === undefined || isRead(call.desc)))
        return `malformed bundle (${formatMethod(call.desc)} is not a write of the service)`
    }
    return undefined
  }

  /** Returns the call, or a description of what this node cannot interpret. */
  parse(content: Uint8Array, excluded?: ReadonlySet<number>): ParsedCall | string {
    try {
      const problem = findUnknown(InvocationSchema, content)
      if (problem !== undefined) return problem
      const invocation = getCodec(InvocationSchema).decode(content) as Invocation
      const { method: id } = invocation
      const method = excluded?.has(id) === true ? undefined : this.methods.get(id)
      if (method === undefined) return formatUnknown(invocation, this.service)
      const { desc, run } = method
      const unknown = findUnknown(desc.input, invocation.request, excluded)
      if (unknown !== undefined) return unknown
      const request = getCodec(desc.input).decode(invocation.request)
      return { desc, run, invocation, request }
    } catch (error) {
      return `malformed bytes (${getErrorMessage(error)})`
    }
  }
}

const NAME_LENGTH_MAX = 100

/** The client has chosen the name, so it is shortened and escaped before it reaches a log. */
const formatUnknown = ({ method, name }: Invocation, { typeName }: DescService): string =>
  `unknown method ${JSON.stringify(name.slice(0, NAME_LENGTH_MAX))} (ID ${method}) of ${typeName}`
