import { expect, it } from "vitest"
import { z } from "zod"
import { checkInput, command, type InputSchema } from "./command.ts"
import { toError, toFailure } from "./errors.ts"

const slow: InputSchema<string, string> = {
  "~standard": { validate: async (value) => ({ value: String(value) }) }
}

it("checkInput accepts an asynchronous schema", async () => {
  const greet = command(slow, (_: object, name) => name)
  await expect(checkInput([greet], "ann")).resolves.toMatchObject({ isValidated: true })
})

it("checkInput leaves a schema's exception to the leader if the call has a key", async () => {
  const broken = command({ "~standard": { validate: () => Promise.reject("down") } }, () => {})
  await expect(checkInput([broken], 1)).rejects.toBe("down")
  await expect(checkInput([broken], 1, { idempotencyKey: "a" })).resolves.toMatchObject({
    isValidated: false
  })
})

it("checkInput rejects oversized input with status 413", async () => {
  const large = "x".repeat(1_000_000)
  const why = { statusCode: 413, message: expect.stringContaining("(limit: 1000000)") }
  await expect(checkInput([], large)).rejects.toMatchObject(why)
})

it.each([200, 50_000])("keeps status 400 for 500 issues of %i characters", async (length) => {
  const message = "é".repeat(length)
  const issues = Array.from({ length: 500 }, (_, at) => ({ path: [at], message }))
  const strict = command({ "~standard": { validate: () => ({ issues }) } }, () => {})
  const thrown = await checkInput([strict], []).catch((error) => error)
  expect(toError(toFailure(thrown), {})).toMatchObject({
    statusCode: 400,
    issues: length === 200 ? expect.arrayContaining(issues.slice(0, 20)) : [],
    message: expect.stringMatching(/^0: é/)
  })
})

// An unhandled rejection, which would end a replica's process, also fails the test run.
it("leaves no rejection unhandled if an asynchronous Zod schema throws", async () => {
  const json = z.object({ text: z.string().transform(async (text) => JSON.parse(text)) })
  const parse = command(json, () => {})
  await expect(checkInput([parse], { text: "{" })).rejects.toThrow(SyntaxError)
  await expect(checkInput([parse], { text: 1 })).rejects.toThrow(/^text: .*expected string/)
  await expect(checkInput([parse], { text: "1" })).resolves.toMatchObject({ isValidated: true })
})

it("applies the call's timeout to an asynchronous schema", async () => {
  const stuck = command({ "~standard": { validate: () => new Promise(() => {}) } }, () => {})
  await expect(checkInput([stuck], 1, { timeoutMs: 1 })).rejects.toThrow("timed out after 1 ms")
})

it("rejects a Buffer, which a command would receive as a Uint8Array", async () => {
  await expect(checkInput([], { data: [Buffer.of(1)] })).rejects.toThrow(
    "the input contains an instance of Buffer: convert it with new Uint8Array(value)"
  )
})
