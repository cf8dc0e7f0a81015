import * as Schema from "effect/Schema"
import { expect, expectTypeOf, it } from "vitest"
import { RED_AND_BLUE } from "../../test/support/hetpaxos/learners.ts"
import { toHex } from "../base/bytes.ts"
import { GroupConfigError } from "./errors.ts"
import type { GroupConfig, ParsedGroup } from "./groupConfig.ts"
import { toEpochPlan } from "./groupPlan.ts"
import type { GroupFile } from "./groupSchema.ts"
import { parseGroup } from "./parseGroup.ts"

/** Makes every field required, so that an optional field that only one type has is a difference. */
type Complete<T> = T extends object ? { [K in keyof T]-?: Complete<Exclude<T[K], undefined>> } : T
/** The schema also accepts `undefined` for an optional field. */
type Exact<T> = T extends object ? { [K in keyof T]: Exact<Exclude<T[K], undefined>> } : T
type Agree<A, B> = [A, B] extends [B, A] ? true : false

const parse = (change: object) => parseGroup({ ...RED_AND_BLUE, ...change }, "g.json")
const getRejection = (change: object) => (parse(change) as GroupConfigError).message

it("the schema has the same type as GroupConfig, as `npm run check` verifies", () => {
  expectTypeOf<Agree<Exact<GroupFile>, GroupConfig>>().toEqualTypeOf<true>()
  expectTypeOf<Agree<Complete<GroupFile>, Complete<GroupConfig>>>().toEqualTypeOf<true>()
})

it("the digest of quorums and learners is fixed, regardless of the order of keys", () => {
  const group = parse({
    quorums: { z: { of: [1, { of: [2, 3], needed: 1 }], needed: 2 }, a: { needed: 1, of: [1] } },
    agree: RED_AND_BLUE.agree.map((entry) => ({ while: entry.while, learners: entry.learners }))
  })
  expect(toHex((group as ParsedGroup).digest)).toBe(
    "d8af4071f86eb2aabf1370c2610cc1809a2afda2d56202bf85a237f12a0da4c1"
  )
})

it("$schema affects neither the digest nor the description of the epoch", () => {
  const [plain, annotated] = [parse({}), parse({ $schema: "a.json" })] as [ParsedGroup, ParsedGroup]
  expect(annotated.digest).toEqual(plain.digest)
  expect(toEpochPlan(annotated).encodedConfig).toEqual(toEpochPlan(plain).encodedConfig)
})

it("rules may have 8 levels, and deeper input does not overflow the stack", () => {
  const nest = (levels: number) => {
    let rule: unknown = 1
    for (let i = 0; i < levels; i++) rule = { needed: 1, of: [rule] }
    return { quorums: { deep: rule } }
  }
  expect(parse(nest(8))).not.toBeInstanceOf(GroupConfigError)
  for (const levels of [9, 100_000])
    expect(getRejection(nest(levels))).toMatch(/deep(\.of\[0\]){8}: .* at most 8 levels$/)
})

it.each([
  [
    "a name with a line break",
    { quorums: { "a\nb": { needed: 2, of: [1] } } },
    'quorums["a\\nb"].needed: invalid threshold 2; ' +
      'expected an integer from 1 to 1, the number of entries in "of"'
  ],
  [
    "an unknown key in a rule",
    { quorums: { a: { need: 1, of: [1] } } },
    'quorums.a: unknown key "need"; expected one of of, needed'
  ],
  [
    "too many entries in rules",
    { quorums: { a: { needed: 1, of: Array(1_025).fill(1) } } },
    "quorums.a: quorum rules are too large; use at most 1024 entries in total"
  ]
])("the error for %s names the field and the fix in one line", (_, change, message) => {
  expect(getRejection(change)).toBe(`g.json: ${message}`)
})

it("GroupConfigError survives encoding and decoding with its schema", () => {
  const error = parse({ epoch: 0 }) as GroupConfigError
  const json = JSON.stringify(Schema.encodeSync(GroupConfigError)(error))
  const decoded = Schema.decodeUnknownSync(GroupConfigError)(JSON.parse(json))
  expect(decoded).toBeInstanceOf(GroupConfigError)
  expect(decoded.message).toBe(error.message)
})
