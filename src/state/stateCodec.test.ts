import { expect, it } from "vitest"
import { decodeState, encodeState, NotSerializableError } from "./stateCodec.ts"

it("encodeState is unaffected by a failed call and by a nested call from a getter", () => {
  expect(() => encodeState(["partial", () => {}])).toThrow(NotSerializableError)
  const inner = encodeState("inner")
  const outer = {
    get inner() {
      return encodeState("inner")
    }
  }
  expect([decodeState(inner), decodeState(encodeState(outer))]).toEqual(["inner", { inner }])
})
