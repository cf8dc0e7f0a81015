import { expect, it } from "vitest"
import { LIMITS } from "../../base/limits.ts"
import { makeBlob } from "../../state/blob.ts"
import type { Input } from "../engine/types/input.ts"
import type { PeerFetch } from "./download.ts"
import { StateTransfer } from "./stateTransfer.ts"

const blob = makeBlob(new Uint8Array(9), LIMITS.fetchChunkBytes)
const wanted = { kind: "fetch", protocol: 7, digest: blob.digest, length: 9, from: [2] } as const

const make = (request?: (ask: PeerFetch) => void) => {
  const inputs: Array<Input> = []
  const time = { atMs: 0 }
  const transfer = new StateTransfer({
    limits: LIMITS,
    clock: { nowMs: () => time.atMs },
    request,
    findCheckpoint: () => undefined,
    deliver: (input) => inputs.push(input)
  })
  return { fetches: transfer, inputs, time }
}

it("StateTransfer retries a request after fetchTimeoutMs", () => {
  const asks: Array<PeerFetch> = []
  const { fetches: transfer, inputs, time } = make((ask) => asks.push(ask))
  transfer.start(wanted)
  expect(asks).toHaveLength(1)
  time.atMs += LIMITS.fetchTimeoutMs
  transfer.tick()
  expect(asks).toHaveLength(2)
  transfer.handleResult(asks[1]!.id, { kind: "ok", bytes: blob.manifest })
  transfer.handleResult(asks[2]!.id, { kind: "ok", bytes: blob.bytes })
  const { protocol, digest } = wanted
  const { atMs } = time
  expect(inputs).toEqual([
    { kind: "fetched", atMs, protocol, digest, result: blob.bytes, manifest: blob.manifest }
  ])
})

it.each([
  ["the chunk list", false, [500, 1_000, 1_000]],
  ["a range", true, [500, 1_000, 2_000, 4_000, 5_000, 5_000]]
])("StateTransfer.failIfStuck backs off for %s until a fetch completes", (_, hasList, waitsMs) => {
  const asks: Array<PeerFetch> = []
  const { fetches: transfer, inputs, time } = make((ask) => asks.push(ask))
  const respond = (bytes: Uint8Array) =>
    transfer.handleResult(asks.at(-1)!.id, { kind: "ok", bytes })
  const expectFailureAfter = (ms: number): void => {
    const other = makeBlob(new Uint8Array(time.atMs + 10).fill(1), LIMITS.fetchChunkBytes)
    transfer.start({ ...wanted, digest: other.digest, length: other.length })
    if (hasList) respond(other.manifest)
    time.atMs += ms - 1
    transfer.failIfStuck(wanted.protocol)
    expect(inputs).toEqual([])
    time.atMs += 1
    transfer.failIfStuck(wanted.protocol)
    expect(inputs.splice(0)).toMatchObject([
      { result: "state transfer timed out: node 2 has not finished responding" }
    ])
  }
  for (const ms of waitsMs) expectFailureAfter(ms)
  transfer.start(wanted)
  respond(blob.manifest)
  respond(blob.bytes)
  expect(inputs.splice(0)).toMatchObject([{ result: blob.bytes }])
  expectFailureAfter(500)
})

it("StateTransfer expires an idle offer only when a newer offer exists", () => {
  const { fetches: transfer, time } = make()
  transfer.offer(1, blob)
  expect(transfer.size).toEqual({ offers: 1, offered: 9, fetched: 0 })
  time.atMs += LIMITS.fetchIdleMs
  transfer.tick()
  expect(transfer.size.offers).toBe(1)
  transfer.offer(1, makeBlob(new Uint8Array(3), LIMITS.fetchChunkBytes))
  time.atMs += LIMITS.fetchIdleMs
  transfer.tick()
  expect(transfer.size).toEqual({ offers: 1, offered: 3, fetched: 0 })
})

it("StateTransfer fails a fetch with a reason if the host cannot send requests", () => {
  const { fetches: transfer, inputs } = make()
  transfer.start(wanted)
  expect(inputs).toMatchObject([
    { kind: "fetched", result: "state transfer is not available on this host" }
  ])
})
