/** Tests the gateway for standard clients, which have no link and are limited per address. */

import { Exit, Tracer } from "effect"
import { expect, it } from "vitest"
import { bracha, makeProtocol } from "../../../test/support/stepped/jsonProtocol.ts"
import { NO_BYTES } from "../../base/bytes.ts"
import { Memory } from "../../base/memory.ts"
import { METADATA_BYTES_MAX } from "../../base/metadata.ts"
import { makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import { CALL_TIMEOUT_MS_MAX } from "../../wire/messages/message.ts"
import { Gateway, type GatewayOptions } from "./gateway.ts"

const system = makeQuorumSystem([1], "crash")

it("Gateway moves an address's excess pending calls to separate sessions until they end", () => {
  const apart: Array<boolean> = []
  const client = {
    start: ({ isLongPoll }: { readonly isLongPoll: boolean }) => {
      apart.push(isLongPoll)
      return () => {}
    }
  }
  const group = {
    security: "plaintext",
    clients: "any",
    allowAnonymous: true,
    epoch: 1,
    system
  }
  const protocol = makeProtocol("p", { ask: ["rpc", ({ wait }) => wait] })
  const gateway = new Gateway({
    client,
    group,
    memory: new Memory(2 ** 30),
    observers: {},
    self: 1,
    protocols: [protocol]
  } as unknown as GatewayOptions)
  const call = (address: string) => {
    const ask = { method: "p/ask", address, body: NO_BYTES, deadlineMs: 0 }
    return gateway.call(ask, () => {})
  }
  const cancels = Array.from({ length: 100 }, () => call("10.0.0.1"))
  expect(apart.filter(Boolean)).toHaveLength(36)
  for (const cancel of cancels) for (const _ of [1, 2]) cancel()
  for (const address of ["10.0.0.1", "10.0.0.2"]) call(address)
  expect(apart.slice(-2)).toEqual([false, false])
})

it("Gateway charges each address, whose waiting reads leave room for its writes", () => {
  const memory = new Memory(2 ** 26)
  const { methods, ...protocol } = makeProtocol("p", {
    get: ["rpc", ({ wait }) => wait],
    put: ["rpc", ({ wait }) => wait]
  })
  const gateway = new Gateway({
    client: { start: () => () => {} },
    group: { security: "plaintext", clients: "any", allowAnonymous: true, epoch: 1, system },
    memory,
    observers: {},
    self: 1,
    protocols: [{ ...protocol, methods: [{ ...methods[0], readOnly: true }, methods[1]] }]
  } as unknown as GatewayOptions)
  const cancels: Array<() => void> = []
  const countAdmitted = (method: string, address: string): number => {
    let [count, isRefused] = [-1, false]
    for (const call = { method, address, body: NO_BYTES, deadlineMs: 0 }; !isRefused; count++)
      cancels.push(gateway.call(call, () => (isRefused = true)))
    return count
  }
  const reads = countAdmitted("p/get", "10.0.0.1")
  expect(countAdmitted("p/put", "10.0.0.1")).toBeGreaterThan(0.8 * reads)
  expect(countAdmitted("p/get", "10.0.0.2")).toBeGreaterThan(0.8 * reads)
  for (const cancel of cancels) cancel()
  expect(memory.usedBytes).toBe(0)
})

it("Gateway passes the caller's address as its account", () => {
  const named: Array<string | undefined> = []
  const gateway = new Gateway({
    client: { start: ({ caller }: { readonly caller: string }) => named.push(caller) },
    group: {
      security: "plaintext",
      clients: "any",
      allowAnonymous: true,
      epoch: 1,
      system
    },
    memory: new Memory(2 ** 30),
    observers: {},
    self: 1,
    protocols: [bracha]
  } as unknown as GatewayOptions)
  for (const address of ["10.0.0.1", ""])
    gateway.call({ method: "rb/broadcast", address, body: NO_BYTES, deadlineMs: 0 }, () => {})
  expect(named).toEqual(["at 10.0.0.1", "at an unknown address"])
})

it("Gateway rejects a standard client's call to a signed method instead of signing for it", () => {
  const gateway = new Gateway({
    group: {
      security: "encrypted",
      clients: "any",
      allowAnonymous: true,
      epoch: 1,
      system
    },
    memory: new Memory(2 ** 30),
    observers: {},
    self: 1,
    protocols: [{ ...bracha, methods: bracha.methods.map((it) => ({ ...it, signed: true })) }]
  } as unknown as GatewayOptions)
  const details: Array<string | undefined> = []
  const call = { method: "rb/broadcast", address: "", body: NO_BYTES, deadlineMs: 0 }
  gateway.call(call, ({ detail }) => details.push(detail))
  expect(details[0]).toMatch(/requires a signed request, but this client has no key/)
})

it("Gateway limits a standard client's missing or excessive timeout to CALL_TIMEOUT_MS_MAX", () => {
  const timeouts: Array<number> = []
  const gateway = new Gateway({
    client: { start: ({ timeoutMs }: { readonly timeoutMs: number }) => timeouts.push(timeoutMs) },
    group: { clients: "any", allowAnonymous: true, system },
    memory: new Memory(2 ** 30),
    observers: {},
    protocols: [bracha]
  } as unknown as GatewayOptions)
  for (const deadlineMs of [0, 7, 2 ** 31])
    gateway.call({ method: "rb/broadcast", body: NO_BYTES, deadlineMs }, () => {})
  expect(timeouts).toEqual([CALL_TIMEOUT_MS_MAX, 7, CALL_TIMEOUT_MS_MAX])
})

it("Gateway names a membership change as the cause of epoch_ended", () => {
  const ended = { ok: false, code: "epoch_ended", needed: 1, received: 0, outcomes: [] }
  const gateway = new Gateway({
    client: { start: ({ done }: { readonly done: (result: unknown) => void }) => done(ended) },
    group: { clients: "any", allowAnonymous: true, system },
    memory: new Memory(2 ** 30),
    observers: {},
    protocols: [bracha]
  } as unknown as GatewayOptions)
  const details: Array<string | undefined> = []
  const call = { method: "rb/broadcast", body: NO_BYTES, deadlineMs: 0 }
  gateway.call(call, ({ detail }) => details.push(detail))
  expect(details).toEqual(["a membership change has ended the epoch"])
})

it("Gateway rejects a call whose metadata is too large", () => {
  const gateway = new Gateway({
    group: { security: "plaintext", clients: "any", allowAnonymous: true, epoch: 1, system },
    protocols: [bracha]
  } as unknown as GatewayOptions)
  const metadata = new Uint8Array(METADATA_BYTES_MAX + 1)
  const call = { method: "rb/broadcast", body: NO_BYTES, deadlineMs: 0, metadata }
  const details: Array<string | undefined> = []
  gateway.call(call, ({ detail }) => details.push(detail))
  expect(details).toEqual(["metadata is too large: 4097 bytes (limit: 4096)"])
})

it("Gateway ends the span of a standard client's call once, even if the client cancels", () => {
  const exits: Array<Exit.Exit<unknown, unknown>> = []
  const tracer = Tracer.make({
    span: (options) =>
      Object.assign(new Tracer.NativeSpan(options), {
        end: (_: bigint, exit: Exit.Exit<unknown, unknown>) => void exits.push(exit)
      })
  })
  const gateway = new Gateway({
    client: { start: () => () => {} },
    group: {
      security: "plaintext",
      clients: "any",
      allowAnonymous: true,
      system
    },
    memory: new Memory(2 ** 30),
    observers: { tracer, sampleRate: 1 },
    self: 1,
    protocols: [bracha]
  } as unknown as GatewayOptions)
  const call = { method: "rb/broadcast", address: "", body: NO_BYTES, deadlineMs: 0 }
  const cancel = gateway.call(call, () => {})
  cancel()
  cancel()
  expect(exits).toEqual([Exit.fail("canceled")])
})
