/** Tests the gateway for standard clients, which have no link and are limited per address. */

import { Exit, Tracer } from "effect"
import { expect, it } from "vitest"
import { makeHello } from "../../../test/support/harnesses/link.ts"
import { bracha, makeProtocol, makeSession } from "../../../test/support/stepped/jsonProtocol.ts"
import { NO_BYTES } from "../../base/bytes.ts"
import { LIMITS } from "../../base/limits.ts"
import { Gateway, type GatewayOptions } from "./gateway.ts"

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
    system: { members: [1] }
  }
  const protocol = makeProtocol("p", { ask: ["rpc", ({ wait }) => wait] })
  const gateway = new Gateway({
    client,
    group,
    observers: {},
    self: 1,
    limits: LIMITS,
    protocols: [protocol]
  } as unknown as GatewayOptions)
  const call = (address: string) => {
    const ask = { method: "p/ask", address, body: NO_BYTES, deadlineMs: 0, ids: undefined }
    return gateway.call(ask, () => {})
  }
  const cancels = Array.from({ length: 100 }, () => call("10.0.0.1"))
  expect(apart.filter(Boolean)).toHaveLength(36)
  for (const cancel of cancels) for (const _ of [1, 2]) cancel()
  for (const address of ["10.0.0.1", "10.0.0.2"]) call(address)
  expect(apart.slice(-2)).toEqual([false, false])
})

it("Gateway passes the caller's address for quota accounting with every kind of call", () => {
  const named: Array<string> = []
  const name = (...call: ReadonlyArray<unknown>) => named.push(String(call.at(-1)))
  const gateway = new Gateway({
    node: { openRoute: () => 1, handleClientMessage: name, handleOneWay: name },
    client: { start: ({ caller }: { readonly caller: string }) => name(caller) },
    group: {
      security: "plaintext",
      clients: "any",
      allowAnonymous: true,
      epoch: 1,
      system: { members: [1] }
    },
    observers: {},
    self: 1,
    limits: LIMITS,
    protocols: [bracha]
  } as unknown as GatewayOptions)
  const ids = { session: makeSession(1), index: 1, ackedBelow: 1 }
  const call = { method: "rb/broadcast", address: "10.0.0.1", body: NO_BYTES, deadlineMs: 0 }
  for (const how of [ids, "oneWay", undefined] as const)
    gateway.call({ ...call, ids: how }, () => {})
  gateway.call({ ...call, address: "", ids }, () => {})
  expect(named).toEqual(["at 10.0.0.1", "at 10.0.0.1", "at 10.0.0.1", ""])
})

it("Gateway cancels a call when its client cancels, but not when the connection breaks", () => {
  const sent: Array<string> = []
  const gateway = new Gateway({
    node: {
      openRoute: () => 1,
      closeRoute: () => sent.push("closed"),
      handleClientMessage: (_: number, { kind }: { readonly kind: string }) => sent.push(kind)
    },
    group: {
      security: "plaintext",
      clients: "any",
      allowAnonymous: true,
      epoch: 1,
      system: { members: [1] }
    },
    observers: {},
    self: 1,
    limits: LIMITS,
    protocols: [bracha]
  } as unknown as GatewayOptions)
  const ids = { session: makeSession(1), index: 1, ackedBelow: 1 }
  const call = { method: "rb/broadcast", address: "", body: NO_BYTES, deadlineMs: 0, ids }
  gateway.call(call, () => {})("broke")
  gateway.call(call, () => {})("canceled")
  expect(sent).toEqual(["request", "closed", "request", "cancel", "closed"])
})

it("Gateway rejects a standard client's call to a signed method instead of signing for it", () => {
  const gateway = new Gateway({
    group: {
      security: "encrypted",
      clients: "any",
      allowAnonymous: true,
      epoch: 1,
      system: { members: [1] }
    },
    observers: {},
    self: 1,
    limits: LIMITS,
    protocols: [{ ...bracha, methods: bracha.methods.map((it) => ({ ...it, signed: true })) }]
  } as unknown as GatewayOptions)
  const details: Array<string | undefined> = []
  const call = { method: "rb/broadcast", address: "", body: NO_BYTES, deadlineMs: 0 }
  gateway.call({ ...call, ids: undefined }, ({ detail }) => details.push(detail))
  expect(details[0]).toMatch(/requires a signed request, but this client has no key/)
})

it("Gateway rejects an unauthenticated hello without revealing the next epoch", () => {
  const gateway = new Gateway({
    node: { notReadyReason: { code: "epoch_gone", detail: "", nextEpoch: Uint8Array.of(1) } },
    group: { security: "encrypted", clients: new Set(), epoch: 1 },
    self: 1,
    protocols: []
  } as unknown as GatewayOptions)
  expect(gateway.exchangeHello(makeHello(0))).toEqual({
    code: "unauthenticated",
    detail: expect.any(String)
  })
})

it("Gateway limits a standard client's missing or excessive timeout to callTimeoutMsMax", () => {
  const timeouts: Array<number> = []
  const gateway = new Gateway({
    client: { start: ({ timeoutMs }: { readonly timeoutMs: number }) => timeouts.push(timeoutMs) },
    group: { clients: "any", allowAnonymous: true, system: { members: [1] } },
    observers: {},
    limits: LIMITS,
    protocols: [bracha]
  } as unknown as GatewayOptions)
  for (const deadlineMs of [0, 7, 2 ** 31])
    gateway.call({ method: "rb/broadcast", body: NO_BYTES, deadlineMs, ids: undefined }, () => {})
  expect(timeouts).toEqual([LIMITS.callTimeoutMsMax, 7, LIMITS.callTimeoutMsMax])
})

it("Gateway rejects every kind of call whose metadata is too large", () => {
  const gateway = new Gateway({
    group: { security: "plaintext", clients: "any", allowAnonymous: true, epoch: 1 },
    limits: LIMITS,
    protocols: [bracha]
  } as unknown as GatewayOptions)
  const metadata = new Uint8Array(LIMITS.metadataBytesMax + 1)
  const call = { method: "rb/broadcast", body: NO_BYTES, deadlineMs: 0, metadata }
  const details: Array<string | undefined> = []
  const callIds = { session: makeSession(1), index: 1, ackedBelow: 1 }
  for (const ids of [callIds, "oneWay", undefined] as const)
    gateway.call({ ...call, ids }, ({ detail }) => details.push(detail))
  expect(details).toEqual(Array(3).fill("metadata is too large: 4097 bytes (limit: 4096)"))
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
      system: { members: [1] }
    },
    observers: { tracer, sampleRate: 1 },
    self: 1,
    limits: LIMITS,
    protocols: [bracha]
  } as unknown as GatewayOptions)
  const call = { method: "rb/broadcast", address: "", body: NO_BYTES, deadlineMs: 0 }
  const cancel = gateway.call({ ...call, ids: undefined }, () => {})
  cancel()
  cancel()
  expect(exits).toEqual([Exit.fail("canceled")])
})
