/**
 * Compiles the two ways to change durable state, `persist.FIELD` and a `record` with `evolve`, into
 * the one reducer that the engine runs.
 *
 * Invariant: a logged record that this version of the protocol does not know halts the node, which
 * would otherwise forget a promise.
 */
import type { DescMessage, DescOneof } from "@bufbuild/protobuf"
import { FIELD } from "../server/engine/handlers/directives.ts"
import { ProtocolDefinitionError, type StatefulSpec } from "../server/engine/types/protocol.ts"
import { isPlainObject } from "../server/engine/voting/waits.ts"
import { makeLocalCodec } from "./codec.ts"

/** One reducer for the whole record, or one for each case of its `oneof`. */
export type AnyEvolve = NonNullable<StatefulSpec["evolve"]> | CaseReducers
interface CaseReducers {
  readonly [name: string]: (state: any, value: unknown) => void
}

type Records = Pick<StatefulSpec, "record" | "records" | "evolve">

const UNKNOWN_HINT = "restore it, or start from a backup that this version has written"

/** @throws ProtocolDefinitionError */
export const compileRecords = (
  name: string,
  hasState: boolean,
  schema: DescMessage | undefined,
  reducers: AnyEvolve | undefined
): Records => {
  const own: Records = schema
    ? { record: makeLocalCodec(schema), ...compileEvolve(name, schema, reducers) }
    : { records: { oneof: "", names: [] } }
  if (!hasState) return schema ? own : {}
  const reject = (): never => {
    throw new Error(`the log has a record, but "record" is not declared; ${UNKNOWN_HINT}`)
  }
  return {
    record: { encode: reject, decode: reject },
    ...own,
    evolve: (durable, it) => {
      if (!(FIELD in it)) return own.evolve?.(durable, it)
      const [field, value] = it[FIELD]
      if (!isPlainObject(durable) || !Object.hasOwn(durable, field))
        throw new Error(`the log sets the field "${field}", which the state lacks; ${UNKNOWN_HINT}`)
      durable[field] = value
    }
  }
}

/** The record's schema determines the form of `evolve`, and with it the form of `persist`. */
const compileEvolve = (name: string, record: DescMessage, evolve: AnyEvolve | undefined) => {
  const [only, ...others] = record.members
  if (only?.kind === "oneof" && others.length === 0) {
    if (typeof evolve !== "function") return compileCases(name, only, evolve)
    throw new ProtocolDefinitionError(
      `invalid "evolve" for ${name}: expected one function per case, ` +
        `because ${record.typeName} is a single oneof`
    )
  }
  if (typeof evolve !== "object") return { ...(evolve && { evolve }) }
  throw new ProtocolDefinitionError(
    `invalid "evolve" for ${name}: expected a function, ` +
      `because ${record.typeName} is not a single oneof`
  )
}

const compileCases = (
  protocol: string,
  { localName: oneof, fields, parent }: DescOneof,
  reducers: CaseReducers = {}
): Records => {
  const names = fields.map((field) => field.localName)
  const missing = names.find((name) => reducers[name] === undefined)
  if (missing !== undefined) {
    throw new ProtocolDefinitionError(
      `missing evolve.${missing} for ${protocol}; to replace a field of the state, ` +
        `delete the case from ${parent.typeName}, because persist.FIELD needs none`
    )
  }
  const evolve = (state: unknown, record: any): void => {
    const { case: name, value } = record[oneof]
    if (name === undefined)
      throw new Error(`the log has a case that ${parent.typeName} lacks; ${UNKNOWN_HINT}`)
    reducers[name]!(state, value)
  }
  return { records: { oneof, names }, evolve }
}
