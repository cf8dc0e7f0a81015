/** Checks the fetch examples in docs/reference/wire-protocol.md. */
import { expect, it } from "vitest"
import { bytesEqual, toHex } from "../../src/base/bytes.ts"
import {
  decodeFetchReply,
  decodeFetchRequest,
  encodeFetchReply,
  encodeFetchRequest
} from "../../src/runtime/host/fetchMessage.ts"
import { makeBlob } from "../../src/state/blob.ts"
import { readSource } from "../repository/sources.ts"

const section = readSource("docs/reference/wire-protocol.md").text.split("\n## 17. Fetches\n")[1]!
const readDocumentedBytes = (name: string): Uint8Array =>
  new Uint8Array(
    Buffer.from(new RegExp(`^\\| ${name} \\| \`([0-9a-f]+)\` \\|$`, "m").exec(section)![1]!, "hex")
  )
const blob = makeBlob(
  Uint8Array.from({ length: 10 }, (_, i) => i),
  8
)

it("the wire protocol page shows the correct manifest and digest of a blob", () => {
  expect(toHex(blob.manifest)).toBe(toHex(readDocumentedBytes("manifest")))
  expect(toHex(blob.digest)).toBe(toHex(readDocumentedBytes("digest")))
})

it("the wire protocol page shows the correct encoding of a fetch request and reply", () => {
  const call = decodeFetchRequest(readDocumentedBytes("request"))!
  expect(call).toEqual({
    digest: blob.digest,
    manifest: false,
    offset: 2,
    length: 8
  })
  expect(bytesEqual(encodeFetchRequest(call), readDocumentedBytes("request"))).toBe(true)
  const answer = decodeFetchReply(readDocumentedBytes("reply"))!
  expect(answer).toEqual({ kind: "ok", bytes: Uint8Array.of(2, 3, 4, 5, 6, 7, 8, 9) })
  expect(bytesEqual(encodeFetchReply(answer), readDocumentedBytes("reply"))).toBe(true)
})
