import { Schema } from "effect"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { z as z3 } from "zod/v3"
import { checkInput, command } from "./command.ts"
import { RejectedError, toError, toFailure } from "./errors.ts"

const check = async (...args: Parameters<typeof checkInput>) => checkInput(...args)

// An unhandled rejection, which would end a replica's process, also fails the test run.
it("checkInput rejects an asynchronous schema", async () => {
  const slow = command({ "~standard": { validate: () => Promise.reject("down") } }, () => {})
  await expect(check([slow], 1)).rejects.toThrow("schemas must be synchronous")
})

describe.each([
  ["Zod 3", z3 as unknown as typeof z],
  ["Zod 4", z]
])("with %s, checkInput", (_, zod) => {
  const fail = async () => {
    await undefined
    throw new Error("down")
  }

  it.each([
    ["refinement", zod.number().refine(fail).refine(fail)],
    ["transform", zod.number().transform(fail)],
    ["preprocessor", zod.preprocess(fail, zod.number())],
    ["fallback", zod.string().catch(fail as never)],
    ["union", zod.union([zod.number().superRefine(fail), zod.number().transform(fail)])]
  ])("rejects an asynchronous %s that throws", async (_, schema) => {
    const slow = command(schema as z.ZodType, () => {})
    await expect(check([slow], 1)).rejects.toThrow("schemas must be synchronous")
  })

  it("passes on the exception of a synchronous transform", async () => {
    const json = zod.string().transform((text) => JSON.parse(text))
    await expect(check([command(json, () => {})], "{")).rejects.toThrow(SyntaxError)
  })
})

it("checkInput does not report the exception of an Effect schema as an issue", async () => {
  const json = Schema.String.check(Schema.makeFilter((text) => JSON.parse(text) !== null))
  const parse = command(Schema.toStandardSchemaV1(json), () => {})
  await expect(check([parse], "null")).rejects.toBeInstanceOf(RejectedError)
  await expect(check([parse], "{")).rejects.not.toBeInstanceOf(RejectedError)
})

it("checkInput leaves a schema's exception to the leader if the call has a key", async () => {
  const broken = command({ "~standard": { validate: () => JSON.parse("{") } }, () => {})
  await expect(check([broken], 1)).rejects.toThrow(SyntaxError)
  expect(checkInput([broken], 1, true)).toMatchObject({ isValidated: false })
})

it("checkInput rejects oversized input with status 413", async () => {
  const large = "x".repeat(1_000_000)
  const why = { statusCode: 413, message: expect.stringContaining("(limit: 1000000)") }
  await expect(check([], large)).rejects.toMatchObject(why)
})

it.each([200, 50_000])("keeps status 400 for 500 issues of %i characters", async (length) => {
  const message = "é".repeat(length)
  const issues = Array.from({ length: 500 }, (_, at) => ({ path: [at], message }))
  const strict = command({ "~standard": { validate: () => ({ issues }) } }, () => {})
  const thrown = await check([strict], []).catch((error) => error)
  expect(toError(toFailure(thrown), {})).toMatchObject({
    statusCode: 400,
    issues: length === 200 ? expect.arrayContaining(issues.slice(0, 20)) : [],
    message: expect.stringMatching(/^0: é/)
  })
})

it("rejects a Buffer, which a command would receive as a Uint8Array", async () => {
  await expect(check([], { data: [Buffer.of(1)] })).rejects.toThrow(
    "the input contains an instance of Buffer: convert it with new Uint8Array(value)"
  )
})
