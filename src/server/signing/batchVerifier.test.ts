/** P8: memory for unverified messages is bounded, per sender and for all clients. */
import { describe, expect, it } from "vitest"
import {
  MEMBERS,
  makeKeyring,
  SYSTEM,
  signAs
} from "../../../test/support/harnesses/signingNode.ts"
import { echo } from "../../../test/support/stepped/engineHelpers.ts"
import {
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../test/support/stepped/jsonProtocol.ts"
import { LIMITS } from "../../base/limits.ts"
import { Memory } from "../../base/memory.ts"
import type { VerifyJob } from "../../base/ports.ts"
import { SimThreshold } from "../../testing/simulator/network/simKeys.ts"
import { getMethodId, type Request } from "../../wire/messages/message.ts"
import { makeThresholdCertificate, toSignedMessage } from "../../wire/messages/signedMessage.ts"
import { encodeThresholdPreimage } from "../../wire/signedBytes.ts"
import type { Input } from "../engine/types/input.ts"
import { BatchVerifier } from "./batchVerifier.ts"

const KIB = 1024
const limits = { ...LIMITS, peerInFlightBytesMax: 16 * KIB }

const spec = makeProtocol("v", { ask: ["multiparty", ({ wait }) => wait] })
const forwarded = toSignedMessage({ ...signAs(2, echo(1)), author: 2 })
const methods = new Map(
  spec.methods.map((method) => [
    getMethodId(method.fullName),
    { ...method, proofs: () => [{ kind: "message" as const, ...forwarded }] }
  ])
)

const verifying = () => {
  const delivered: Array<Input> = []
  const waiting: Array<() => void> = []
  const verify = (jobs: ReadonlyArray<VerifyJob>, done: (valid: Array<boolean>) => void): void => {
    waiting.push(() => done(jobs.map(() => true)))
  }
  const queue = new BatchVerifier({
    memory: new Memory(1_024 * KIB),
    system: SYSTEM,
    limits,
    methods,
    keyring: { ...makeKeyring(1), verifier: { ...makeKeyring(1).verifier, verify } },
    deliver: (input) => delivered.push(input)
  })
  const ask = (route: number, bytes: number, index = 1): boolean => {
    const body = jsonCodec.encode({ text: "x".repeat(bytes) })
    const call: Request = makeRequest("v", "ask", {}, { session: makeSession(route), index, body })
    return queue.enqueue(
      -route,
      { kind: "request", atMs: 0, route, request: call, client: "" },
      `${route}`
    )
  }
  const work = (): void => {
    queue.flush()
    for (const then of waiting.splice(0)) then()
  }
  return { queue, ask, work, handed: delivered }
}

describe("P8: BatchVerifier memory limits", () => {
  it("limits each client to a share of the free memory, leaving room for the next client", () => {
    const { ask } = verifying()
    const taken = [1, 2, 3, 4].map((route) => {
      let count = 0
      while (ask(route, 16 * KIB, count + 1)) count++
      return count
    })
    expect(taken[0]).toBe(3)
    expect(taken.every((count) => count >= 1)).toBe(true)
    expect(taken).toEqual([...taken].sort((a, b) => b - a))
  })

  it("bounds the total size of unverified client messages", () => {
    const { queue, ask, work, handed } = verifying()
    let count = 0
    for (let route = 1; route <= 100; route++) if (ask(route, 16 * KIB)) count++
    expect(count).toBe(47)
    expect(queue.waiting).toBe(47)
    work()
    expect(handed.length).toBe(47)
    expect(ask(200, 16 * KIB)).toBe(true)
  })

  it("frees a sender's capacity when its connection closes", () => {
    const { queue, ask } = verifying()
    let received = 0
    while (ask(1, 16 * KIB)) received++
    expect(received).toBe(3)
    queue.dropSender(-1)
    expect(queue.waiting).toBe(0)
    expect(ask(2, 30 * KIB)).toBe(true)
  })

  it("accepts member messages even when clients have exhausted their capacity", () => {
    const { queue, ask } = verifying()
    for (let route = 1; route <= 100; route++) ask(route, KIB)
    for (const from of MEMBERS) {
      const message = echo(1, { method: getMethodId("v/ask") })
      expect(queue.enqueue(from, { kind: "message", atMs: 0, from, message })).toBe(true)
    }
  })
})

/** Every message has a threshold certificate for each of the rounds. Only round 0 is valid. */
const verifyingCertificates = (rounds: ReadonlyArray<number>) => {
  const [keys, keyring] = [new SimThreshold(0), makeKeyring(1)]
  const vote = echo(1, { round: 0 })
  const signature = keys.sign(encodeThresholdPreimage(keyring.scope, vote))
  const certificate = { kind: "certificate" as const, ...makeThresholdCertificate(vote, signature) }
  const proofs = () => rounds.map((round) => ({ ...certificate, round }))
  const jobs: Array<() => void> = []
  const delivered: Array<Input> = []
  const queue = new BatchVerifier({
    memory: new Memory(1_024 * KIB),
    system: SYSTEM,
    limits,
    methods: new Map(Array.from(methods, ([id, method]) => [id, { ...method, proofs }])),
    keyring: { ...keyring, threshold: keys.makeKeyring(1, MEMBERS, 3, (job) => jobs.push(job)) },
    deliver: (input) => delivered.push(input)
  })
  const request = makeRequest("v", "ask", {})
  const send = (from: number, client = from < 0 ? `client ${from}` : undefined) => {
    const route = Math.abs(from)
    queue.enqueue(from, { kind: "request", atMs: 0, route, request, client: "" }, client)
  }
  return { queue, send, jobs, delivered }
}

it.each([
  { name: "copies of one valid threshold certificate", rounds: [0, 0, 0], forged: undefined },
  { name: "invalid threshold certificates", rounds: [1, 2, 3], forged: true }
])("BatchVerifier verifies only the first of several $name", ({ rounds, forged }) => {
  const { send, jobs, delivered } = verifyingCertificates(rounds)
  send(-1)
  for (const job of jobs) job()
  expect(jobs).toHaveLength(1)
  expect(delivered.map((it) => it.kind === "request" && it.request.forged)).toEqual([forged])
})

it("clients take turns with one threshold verification, and members do not wait for them", () => {
  const { send, jobs, delivered } = verifyingCertificates([1])
  for (const client of [-11, -11, -11, -12, -14, -15]) send(client)
  expect(jobs).toHaveLength(1)
  send(2)
  expect(jobs).toHaveLength(2)
  for (const job of jobs) job()
  const routes = delivered.map((it) => it.kind === "request" && it.route)
  expect(routes).toEqual([11, 2, 12, 14, 15, 11, 11])
})

it("a client gets no more threshold verifications by opening more connections", () => {
  const { send, jobs, delivered } = verifyingCertificates([1])
  for (const route of [-11, -12, -13]) send(route, "attacker")
  send(-14)
  for (const job of jobs) job()
  expect(delivered).toMatchObject([11, 14, 12, 13].map((route) => ({ route })))
})

it("a member that reconnects gets no second threshold verification, and loses its queue", () => {
  const { queue, send, jobs, delivered } = verifyingCertificates([1])
  send(2)
  send(2)
  queue.dropSender(2)
  send(2)
  expect(jobs).toHaveLength(1)
  for (const job of jobs) job()
  expect([jobs.length, delivered.length, queue.waiting]).toEqual([2, 1, 0])
})
