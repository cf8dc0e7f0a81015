/** Tests which code, text, details and headers a call reports when several handlers fail it. */
import { describe, expect, it } from "vitest"
import { TestClient } from "../../test/support/harnesses/callTable.ts"
import type { Code } from "../base/errorCode.ts"
import { all, matching } from "../quorum/Policy.ts"
import { encodeStatus } from "../wire/status.ts"
import { toCallError } from "./effect/CallError.ts"

const makeFailure = (code: Code, detail: string, mark = detail) => ({
  detail,
  status: encodeStatus({
    code,
    details: [{ type: mark, value: new Uint8Array() }],
    headers: [["x-mark", mark]]
  })
})
type Failure = ReturnType<typeof makeFailure>
const CORRECT = makeFailure("not_found", "correct")
const REPORTED = ["not_found", "correct", "correct", "correct"]
const withOnly = (code: Code) => [code, undefined, undefined, undefined]

/** Fails a call on nodes 1, 2, … of four, and returns what the application receives. */
const report = (
  model: "crash" | "byzantine",
  call: "multiparty" | "quorum",
  failures: ReadonlyArray<Failure | "malformed">
) => {
  const client = new TestClient({ nodes: 4, model }).up(1, 2, 3, 4)
  const policy = failures.length === 1 ? all() : matching((reply) => String(reply))
  const started = client.call({ call, policy })
  const attempts = client.asked()
  for (const [i, failure] of failures.entries()) {
    if (failure === "malformed") client.fail(attempts[i]!, failure, CORRECT)
    else client.fail(attempts[i]!, "handler_failed", failure)
  }
  if (started.result?.ok !== false) throw new Error("expected the call to fail")
  const { code, detail, details, headers } = toCallError("", started.result)
  return [code, detail, details?.[0]?.type, headers?.["x-mark"]]
}

describe("a multiparty call in a Byzantine group", () => {
  it.each([
    ["code", makeFailure("permission_denied", "correct")],
    ["text", makeFailure("not_found", "forged", "correct")],
    ["status", makeFailure("not_found", "correct", "forged")],
    ["reason", "malformed" as const]
  ])("reports the correct nodes' error although the first node forges its %s", (_, forged) => {
    expect(report("byzantine", "multiparty", [forged, CORRECT, CORRECT])).toEqual(REPORTED)
  })

  it("reports nothing that only one node claims", () => {
    expect(report("byzantine", "multiparty", [CORRECT])).toEqual(withOnly("unavailable"))
  })

  it("reports only the code if the nodes agree on nothing else", () => {
    const failures = ["a", "b", "c"].map((detail) => makeFailure("not_found", detail))
    expect(report("byzantine", "multiparty", failures)).toEqual(withOnly("not_found"))
  })
})

it("a quorum call in a Byzantine group does not report a single node's details", () => {
  expect(report("byzantine", "quorum", [CORRECT])).toEqual(withOnly("not_found"))
})

it("a call in a crash-tolerant group reports the first error, unless the codes differ", () => {
  const other = makeFailure("not_found", "other")
  expect(report("crash", "multiparty", [CORRECT, other, other, other])).toEqual(REPORTED)
  const mixed = [makeFailure("aborted", "other"), CORRECT, CORRECT, CORRECT]
  expect(report("crash", "multiparty", mixed)).toEqual(withOnly("unavailable"))
})
