/**
 * Part of `npm run generate`: writes the JSON Schema of the group file. The structure comes from
 * the `GroupFile` schema. The descriptions come from the doc comments of `GroupConfig`, so editors
 * describe JSON and TypeScript fields alike, and applications do not bundle the descriptions.
 */
import assert from "node:assert/strict"
import { readFileSync, writeFileSync } from "node:fs"
import * as Schema from "effect/Schema"
import { GroupFile } from "../src/group/groupSchema.ts"

const SOURCES = ["group/groupConfig", "quorum/quorumRule", "quorum/learners"]
  .map((name) => readFileSync(`src/${name}.ts`, "utf8"))
  .join("\n")

/** Returns the doc comment of a field in an interface, as Markdown. */
const readDocComment = (type: string, field: string): string => {
  const body = new RegExp(`^export interface ${type} \\{$.*?^\\}$`, "ms").exec(SOURCES)?.[0] ?? ""
  const fields = body.matchAll(/\/\*\*(.*?)\*\/\s+readonly ([\w$]+)/gs)
  const comment = [...fields].find((match) => match[2] === field)?.[1]
  assert(comment !== undefined, `missing doc comment for ${type}.${field}`)
  return comment
    .replace(/^ *\* ?/gm, "")
    .replace(/\s*@defaultValue/, "\n\nDefault:")
    .replace(/\{@link (\w+)\}/g, "`$1`")
    .replace(/(?<!\n)\n(?!\n|- ) */g, " ")
    .trim()
}

interface JsonNode {
  readonly anyOf?: ReadonlyArray<JsonNode>
  readonly properties?: Record<string, JsonNode>
  readonly items?: JsonNode
}

/** Adds descriptions to the fields of an object, and to those of the objects in its lists. */
const describe = (node: JsonNode, type: string): JsonNode => {
  if (node.items !== undefined) return { ...node, items: describe(node.items, type) }
  if (node.properties === undefined) return node
  const fields = Object.entries(node.properties).map(([name, field]) => [
    name,
    { description: readDocComment(type, name), ...describe(field, type) }
  ])
  return { ...node, properties: Object.fromEntries(fields) }
}

/** Effect exports the `undefined` of an optional field as `null`, which a group file rejects. */
const removeNull = (_: string, node: JsonNode) => {
  const members = node?.anyOf?.filter((member) => !("type" in member && member.type === "null"))
  if (members === undefined) return node
  return members.length === 1 ? members[0] : { ...node, anyOf: members }
}

const document = Schema.toJsonSchemaDocument(GroupFile, { onExcessProperty: "error" })
const { schema, definitions } = JSON.parse(JSON.stringify(document), removeNull)
const described = Object.entries<JsonNode>(definitions).map(([name, definition]) => [
  name,
  describe(definition, name.replace(/\d+$/, ""))
])
const jsonSchema = {
  $schema: "https://json-schema.org/draft/2020-12/schema",
  title: "Quorate group file",
  ...describe(schema, "GroupConfig"),
  $defs: Object.fromEntries(described)
}
writeFileSync("gen/group.schema.json", `${JSON.stringify(jsonSchema, undefined, 2)}\n`)
