import { Schema } from "effect"
import { expect, it } from "vitest"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { Table } from "./index.ts"
import { makeInputReader } from "./versions.ts"

it("a schema may convert its input to an instance, which each execution receives anew", () => {
  const schema = Schema.toStandardSchemaV1(Schema.URLFromString)
  const request = { name: "visit", input: encodeState("https://a.example/"), isValidated: true }
  const read = makeInputReader({ schema }, request) as () => URL
  read().pathname = "/changed"
  expect(read()).toEqual(new URL("https://a.example/"))
})

it("a schema that stores its input in a table has not ignored that input's fields", () => {
  const validate = (row: unknown) => ({ value: new Table().set("a", row) })
  const request = { name: "add", input: encodeState({ n: 1 }), isValidated: true }
  const read = makeInputReader({ schema: { "~standard": { validate } } }, request)
  expect((read as () => Table<unknown>)().get("a")).toEqual({ n: 1 })
})

it("a command receives the Buffer that its schema has produced", () => {
  const validate = (text: unknown) => ({ value: Buffer.from(String(text)) })
  const request = { name: "say", input: encodeState("hi"), isValidated: true }
  const read = makeInputReader({ schema: { "~standard": { validate } } }, request)
  expect(String((read as () => Buffer)())).toBe("hi")
})
