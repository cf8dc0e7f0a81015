import { Schema } from "effect"
import { expect, it } from "vitest"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { makeInputReader } from "./versions.ts"

it("a schema may convert its input to an instance, which each execution receives anew", () => {
  const schema = Schema.toStandardSchemaV1(Schema.URLFromString)
  const request = { name: "visit", input: encodeState("https://a.example/"), isValidated: true }
  const read = makeInputReader({ schema }, request) as () => URL
  read().pathname = "/changed"
  expect(read()).toEqual(new URL("https://a.example/"))
})

it("an asynchronous schema may also produce an instance, which no two executions share", async () => {
  const validate = async (url: unknown) => ({ value: new URL(String(url)) })
  const request = { name: "visit", input: encodeState("https://a.example/"), isValidated: true }
  const read = await makeInputReader({ schema: { "~standard": { validate } } }, request)
  expect(read()).toEqual(new URL("https://a.example/"))
  expect(read).toThrow("retry the call")
})
