import { describe, expect, it } from "vitest"
import { getSigner, makeKeyring, SYSTEM } from "../../../test/support/harnesses/signingNode.ts"
import { makeProtocol, makeRequest } from "../../../test/support/stepped/jsonProtocol.ts"
import { LIMITS } from "../../base/limits.ts"
import { Memory } from "../../base/memory.ts"
import type { Verifier } from "../../base/ports.ts"
import { ClientKey } from "../../client/clientKey.ts"
import { getMethodId, type Request } from "../../wire/messages/message.ts"
import { BatchVerifier } from "./batchVerifier.ts"

const keyring = makeKeyring(1)
const [ask] = makeProtocol("v", { ask: ["multiparty", ({ wait }) => wait] }).methods

/** Returns eight requests under one Merkle root. */
const signBatch = (client: number): Array<Request> => {
  const signer = getSigner(client)
  const random = (length: number) => new Uint8Array(length)
  const key = new ClientKey({
    scope: keyring.scope,
    publicKey: signer.publicKey,
    signer,
    random,
    members: 4
  })
  const session = key.createSession(1)
  const requests = Array.from({ length: 8 }, (_, i) =>
    makeRequest("v", "ask", { i }, { session, index: i + 1 })
  )
  key.signBatch(requests)
  return requests.map((request) => key.attachProof(request))
}

const setUp = () => {
  const batches: Array<[jobs: number, turnJobs: number | undefined, sender: unknown]> = []
  const accepted: Array<boolean> = []
  const verify: Verifier["verify"] = (jobs, done, turnJobs, sender) => {
    batches.push([jobs.length, turnJobs, sender])
    keyring.verifier.verify(jobs, done)
  }
  const queue = new BatchVerifier({
    system: SYSTEM,
    limits: LIMITS,
    memory: new Memory(LIMITS.clientsBytesMax),
    methods: new Map([[getMethodId(ask!.fullName), { ...ask!, signed: true }]]),
    keyring: { ...keyring, verifier: { ...keyring.verifier, verify } },
    deliver: (input) => accepted.push(input.kind === "request" && input.request.forged !== true)
  })
  /** Receives each array from a different sender, and returns whether each request is valid. */
  const runTurn = (...senders: Array<Array<Request>>): Array<boolean> => {
    for (const [i, requests] of senders.entries())
      for (const request of requests)
        queue.enqueue(
          -i - 1,
          { kind: "request", atMs: 0, route: i + 1, request, client: "" },
          `${i}`
        )
    queue.flush()
    return accepted.splice(0)
  }
  return { batches, runTurn }
}

describe("BatchVerifier", () => {
  it("verifies a Merkle root once, even if its requests arrive in separate turns", () => {
    const { batches, runTurn } = setUp()
    for (const request of signBatch(5)) expect(runTurn([request])).toEqual([true])
    expect(batches).toEqual([[1, 1, "0"]])
  })

  it("rejects every altered request under a cached root, and does not cache failures", () => {
    const { runTurn } = setUp()
    const [valid, sibling] = signBatch(5) as [Request, Request]
    const { proof } = valid
    const flipEach = (bytes: Uint8Array) =>
      Array.from(bytes, (byte, at) => bytes.with(at, byte ^ 1))
    const truncated = [48, 64, 96, 128].map((length) => proof!.signature.slice(0, length))
    const signatures = [...flipEach(proof!.signature), ...truncated, sibling.proof!.signature]
    const other = signBatch(6)[0]!
    const forgeries = [
      ...signatures.map((signature) => ({ ...valid, proof: { ...proof!, signature } })),
      ...flipEach(valid.body).map((body) => ({ ...valid, body })),
      { ...valid, index: 2 },
      { ...other, proof: { ...other.proof!, signature: proof!.signature } }
    ]
    for (const forged of forgeries) {
      expect(runTurn([valid, forged, sibling])).toEqual([true, false, true])
      expect(runTurn([forged])).toEqual([false])
    }
  })

  it("submits one batch per sender, with its account and the signatures in the turn", () => {
    const { batches, runTurn } = setUp()
    runTurn(signBatch(5), [...signBatch(6), ...signBatch(7)])
    expect(batches).toEqual([
      [1, 3, "0"],
      [2, 3, "1"]
    ])
  })
})
