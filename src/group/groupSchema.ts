/**
 * The shape of a group file, as a `Schema`. Rules that relate several fields are in parseGroup.ts.
 *
 * Error messages are built from two annotations: `title` names the value, and `expected` describes
 * the valid values. gen/group.schema.json, the JSON Schema for editors, is generated from this
 * schema and the doc comments of `GroupConfig`.
 */
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import type * as SchemaIssue from "effect/SchemaIssue"
import * as SchemaParser from "effect/SchemaParser"
import { LIMITS } from "../base/limits.ts"
import { NODE_ID_MAX } from "../base/NodeId.ts"
import { getFaultsMax } from "../quorum/FaultModel.ts"
import { WEIGHT_MAX } from "../quorum/QuorumSystem.ts"
import type { QuorumRule } from "../quorum/quorumRule.ts"
import { formatValue, type GroupConfigError, makeConfigError } from "./errors.ts"
import type { GroupConfig } from "./groupConfig.ts"

/** The maximum number of clients that a group file may list. Each takes about 150 bytes. */
const CLIENTS_LISTED_MAX = 65_536

const NAMES_MAX = 64
const RULE_DEPTH_MAX = 8
const STATE_BYTES_MIN = 1_048_576
/** 2 GiB. Every node holds the entire state in memory. */
const STATE_BYTES_MAX = 2_147_483_648
const RULE_EXAMPLE = '{ "needed": 2, "of": [1, 2, 3] }'
export const AGREE_EXAMPLE = `[{ "learners": ["NAME"], "while": ${RULE_EXAMPLE} }]`
export const RULE_ENTRY = 'a node ID or a nested { "needed": …, "of": … } rule'

const ADDRESS = /^(\[[0-9a-fA-F:.]+\]|[\w.-]+):([0-9]{1,5})$/u
/**
 * Returns true for `host:port` with a valid host name or IP address, and a port from 1 to 65535.
 * Node.js throws when it dials any other address, so check every address that comes from outside.
 */
export const isAddress = (value: unknown): value is string => {
  const port = typeof value === "string" ? Number(ADDRESS.exec(value)?.[2]) : 0
  return port >= 1 && port <= 65_535 && URL.canParse(`http://${value}`)
}

const integer = (title: string, minimum: number, maximum: number, notes: Notes = {}) =>
  Schema.Number.annotate({
    title,
    expected: `an integer from ${minimum} to ${maximum}`,
    ...notes
  }).check(Schema.isInt(), Schema.isBetween({ minimum, maximum }))
const text = (title: string, pattern: RegExp, expected: string) =>
  Schema.String.annotate({ title, expected }).check(Schema.isPattern(pattern))
const choice = <const L extends ReadonlyArray<string | boolean>>(title: string, ...values: L) => {
  const names = values.map(formatValue)
  const expected = `${names.slice(0, -1).join(", ")} or ${names.at(-1)}`
  return Schema.Literals(values).annotate({ title, expected })
}
const list = <S extends Schema.Top>(item: S, expected: string) =>
  Schema.Array(item).annotate({ expected })
const byName = <S extends Schema.Top>(item: S, example: string, min: number) =>
  Schema.Record(Schema.String, item)
    .annotate({ expected: `{ "NAME": ${example} }` })
    .check(Schema.isBetweenProperties(min, NAMES_MAX, { expected: `${min} to ${NAMES_MAX}` }))

const Flag = Schema.Boolean.annotate({ expected: "true or false" })
const NodeId = integer("node ID", 1, NODE_ID_MAX)
const PublicKey = text("public key", /^[0-9a-fA-F]{64}$/u, "64 hexadecimal digits")
const PublicKeys = list(PublicKey, `a list of up to ${CLIENTS_LISTED_MAX} public keys`).check(
  Schema.isMaxLength(CLIENTS_LISTED_MAX, { expected: `at most ${CLIENTS_LISTED_MAX}` })
)

export const describeNeeded = ({ of }: QuorumRule): string =>
  `an integer from 1 to ${Math.max(1, of.length)}, the number of entries in "of"`

/** Each level has its own schema, because a recursive schema lets deep input overflow the stack. */
const ruleAtDepth = (depth: number): Schema.Codec<QuorumRule> =>
  Schema.Struct({
    of: list(
      depth < RULE_DEPTH_MAX
        ? Schema.Union([NodeId, ruleAtDepth(depth + 1)]).annotate({ expected: RULE_ENTRY })
        : integer("node ID", 1, NODE_ID_MAX, {
            expected: `a node ID, because rules may have at most ${RULE_DEPTH_MAX} levels`
          }),
      "a list of node IDs and nested rules"
    ),
    needed: integer("threshold", 1, Number.MAX_SAFE_INTEGER, { expectedIn: describeNeeded })
  }).annotate({ identifier: `QuorumRule${depth}`, expected: `a rule such as ${RULE_EXAMPLE}` })
const Rule = ruleAtDepth(1)

/**
 * A learner's name must start with a letter. The order of learners matters because the first is the
 * default, and JavaScript would move a name such as "2" to the front of the object.
 */
const LearnerName = text(
  "learner name",
  /^[A-Za-z][A-Za-z0-9._-]{0,63}$/u,
  'a letter followed by up to 63 letters, digits, ".", "_" or "-"'
)
const Learner = Schema.Struct({ quorum: Rule }).annotate({ identifier: "Learner" })
const Agreement = Schema.Struct({
  learners: list(LearnerName, 'a list of names from "learners"'),
  while: Rule
}).annotate({ identifier: "Agreement" })

/** The fields that define learners. The simulator also accepts them as options. */
export const LearnerFields = Schema.Struct({
  learners: Schema.optional(
    byName(Learner, `{ "quorum": ${RULE_EXAMPLE} }`, 1).check(Schema.isPropertyNames(LearnerName))
  ),
  agree: Schema.optional(list(Agreement, AGREE_EXAMPLE)),
  allowStalls: Schema.optional(Flag)
})

const Node = Schema.Struct({
  id: NodeId,
  address: text("address", ADDRESS, '"host:port" with a port from 1 to 65535').check(
    Schema.makeFilter(isAddress)
  ),
  tls: Schema.optional(Flag),
  key: Schema.optional(PublicKey),
  weight: Schema.optional(integer("weight", 1, WEIGHT_MAX))
})

/** Returns the sum of the nodes' weights, which is their number if they have no weights. */
export const getTotalWeight = (
  nodes: ReadonlyArray<{ readonly weight?: number | undefined }>
): number => nodes.reduce((sum, { weight = 1 }) => sum + weight, 0)

const BlsKey = text("public key", /^[0-9a-fA-F]{192}$/u, "192 hexadecimal digits")
const ThresholdKeys = Schema.Struct({
  threshold: integer("threshold", 1, LIMITS.membersMax),
  publicKey: BlsKey,
  publicShares: Schema.Record(Schema.String, BlsKey).annotate({ expected: '{ "ID": "KEY" }' })
})

const describeFaults = ({ faults, nodes }: GroupConfig): string => {
  const faultsMax = getFaultsMax(faults, getTotalWeight(nodes))
  return `an integer from 0 to ${faultsMax} (default: ${faultsMax})`
}

/** The schema of a group file. A test proves that its type agrees with `GroupConfig`. */
export const GroupFile = Schema.Struct({
  group: text(
    "group name",
    /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/u,
    '1 to 64 letters, digits, ".", "_" or "-"'
  ),
  faults: choice("fault model", "crash", "byzantine"),
  durable: Flag,
  nodes: list(Node, '[{ "id": 1, "address": "127.0.0.1:7001" }, …]').check(
    Schema.isBetweenLength(1, LIMITS.membersMax, { expected: `1 to ${LIMITS.membersMax}` })
  ),
  f: Schema.optional(
    integer("number of faults", 0, Number.MAX_SAFE_INTEGER, { expectedIn: describeFaults })
  ),
  epoch: Schema.optional(integer("epoch", 1, 2 ** 32 - 1)),
  quorums: Schema.optional(byName(Rule, RULE_EXAMPLE, 0)),
  ...LearnerFields.fields,
  security: Schema.optional(choice("security level", "plaintext", "encrypted")),
  clients: Schema.optional(
    Schema.Union([PublicKeys, Schema.Literal("any")]).annotate({
      expected: `a list of up to ${CLIENTS_LISTED_MAX} public keys, or "any"`
    })
  ),
  operators: Schema.optional(PublicKeys),
  thresholdKeys: Schema.optional(ThresholdKeys),
  allowAnonymous: Schema.optional(choice("value", true, false, "mounted")),
  transport: Schema.optional(choice("transport", "http2", "tcp", "unary")),
  stateBytesMax: Schema.optional(
    integer("size", STATE_BYTES_MIN, STATE_BYTES_MAX, {
      expected: `a number of bytes from ${STATE_BYTES_MIN} to ${STATE_BYTES_MAX}`
    })
  ),
  $schema: Schema.optional(Schema.String.annotate({ expected: "a path or a URL" }))
})
export type GroupFile = typeof GroupFile.Type

/** Like `Schema.is`, but also rejects unknown fields, which a rewrite of the file would lose. */
export const isExactly =
  <A>(schema: Schema.Codec<A>) =>
  (value: unknown): value is A =>
    Result.isSuccess(SchemaParser.decodeUnknownResult(schema)(value, { onExcessProperty: "error" }))

/** A group file inside a metadata file. */
export const StoredGroup = /* @__PURE__ */ Schema.declare((value): value is GroupConfig =>
  isExactly(GroupFile)(value)
)

/** @throws GroupConfigError for the first value that does not match the schema */
export const decode = <A>(schema: Schema.Codec<A>, value: unknown, file: string): A => {
  const options = { onExcessProperty: "error", reportInput: true } as const
  const result = SchemaParser.decodeUnknownResult(schema)(value, options)
  if (Result.isSuccess(result)) return result.success
  throw explain(result.failure, { file, path: [], ast: schema.ast, value })
}

/** The annotations from which error messages are built. */
interface Notes {
  readonly title?: string
  readonly expected?: string
  /** Replaces `expected`. Fields are decoded in order, so the earlier ones are already valid. */
  readonly expectedIn?: (parent: never) => string
}

/** A value in a file, with its schema and the object or list that contains it. */
interface Position {
  readonly file: string
  readonly path: ReadonlyArray<PropertyKey>
  readonly ast: SchemaAST.AST
  readonly value: unknown
  readonly parent?: unknown
}

/** Formats a path as in `nodes[0].id`. A top-level key is quoted, as in `"epoch"`. */
export const formatPath = (path: ReadonlyArray<PropertyKey>): string => {
  if (path.length === 1) return formatValue(path[0])
  const isWord = (key: PropertyKey) => typeof key === "string" && /^[\w-]{1,64}$/.test(key)
  const steps = path.map((key) => (isWord(key) ? `.${String(key)}` : `[${formatValue(key)}]`))
  return steps.join("").slice(1)
}

const getFields = (ast: SchemaAST.AST) => (ast._tag === "Objects" ? ast.propertySignatures : [])

/** Skips the union with `undefined` that `Schema.optional` adds. */
const unwrap = (ast: SchemaAST.AST): SchemaAST.AST =>
  ast._tag === "Union" && ast.annotations === undefined ? ast.types[0]! : ast

const getHint = (ast: SchemaAST.AST, parent: unknown): string => {
  const { expected, expectedIn } = (ast.annotations ?? {}) as Notes
  const fields = getFields(ast).map(({ name }) => `"${String(name)}": …`)
  return `expected ${expectedIn?.(parent as never) ?? expected ?? `{ ${fields.join(", ")} }`}`
}

/** Follows an issue to its first cause, and describes that cause in one line. */
const explain = (issue: SchemaIssue.Issue, outer: Position): GroupConfigError => {
  const at = "ast" in issue ? { ...outer, ast: unwrap(issue.ast), value: issue.input } : outer
  const { file, path, ast, value, parent } = at
  const fail = (reason: string, hint: string) =>
    makeConfigError(path.length === 0 ? file : `${file}: ${formatPath(path)}`, reason, hint)
  if ("issues" in issue && issue.issues[0] !== undefined) return explain(issue.issues[0], at)
  if (issue._tag === "Pointer") {
    const key = issue.path[0]!
    if (issue.issue._tag === "UnexpectedKey") {
      const known = getFields(ast).map(({ name }) => String(name))
      return fail(`unknown key ${formatValue(key)}`, `expected one of ${known.join(", ")}`)
    }
    const field = getFields(ast).find(({ name }) => name === key)
    if (field !== undefined && (value as Record<PropertyKey, unknown>)[key] === undefined)
      return fail(`missing key ${formatValue(key)}`, getHint(field.type, value))
    return explain(issue.issue, { ...at, path: [...path, key], parent: value })
  }
  if (issue._tag === "Filter" && typeof value === "object") {
    if (issue.issue._tag !== "InvalidValue") return explain(issue.issue, at)
    const reason = `${formatPath(path)} has ${Object.keys(value!).length} entries`
    return makeConfigError(file, reason, `expected ${issue.filter.annotations?.expected}`)
  }
  const reason =
    ast._tag === "Objects"
      ? `${formatValue(value)} is not an object`
      : `invalid ${ast.annotations?.title ?? "value"} ${formatValue(value)}`
  return fail(reason, getHint(ast, parent))
}
