/** Tests the caller identity that the engine exposes to handlers. */
import { expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { LIMITS } from "../../../base/limits.ts"
import { makeQuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { Engine } from "../engine.ts"

const NOW_MS = 100_000
const who = makeProtocol("who", {
  ami: [
    "multiparty",
    ({ call, reply }) => reply({ key: call.clientKey[0] ?? 0, operator: `${call.isOperator}` })
  ]
})
/** Starts a node whose clients "1", "2", … have one-byte keys. Client "1" is an operator. */
const node = (overrides: Partial<ConstructorParameters<typeof Engine>[0]> = {}) => {
  const engine = new Engine({
    self: 1,
    system: makeQuorumSystem([1, 2, 3], "crash"),
    protocols: [who],
    limits: LIMITS,
    isEffect: () => false,
    getCaller: (name) => ({ key: Uint8Array.of(Number(name)), isOperator: name === "1" }),
    ...overrides
  })
  engine.step({ kind: "started", atMs: NOW_MS, expiryWatermarkMs: 0 })
  return (client: string, n: number, index = 1) => {
    const call = makeRequest("who", "ami", {}, { session: makeSession(n, NOW_MS), index })
    const outputs = engine.step({ kind: "request", atMs: NOW_MS, route: 1, request: call, client })
    const [reply] = outputs.flatMap((output) => (output.kind === "reply" ? [output.reply] : []))
    return reply!.code ?? jsonCodec.decode(reply!.body)
  }
}

it("a handler receives its caller's authenticated key and operator status", () => {
  const ask = node()
  expect(ask("1", 1)).toEqual({ key: 1, operator: "true" })
  expect(ask("2", 2)).toEqual({ key: 2, operator: "false" })
  // Without client authentication, every client is an operator.
  expect(node({ getCaller: undefined })("1", 1)).toEqual({ key: 0, operator: "true" })
})
