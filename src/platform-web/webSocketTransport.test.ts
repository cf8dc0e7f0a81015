/** See test/integration/webClient.test.ts for the tests with real WebSockets. */
import { expect, it, onTestFinished, vi } from "vitest"
import { LIMITS } from "../base/limits.ts"
import { KeepAlive } from "../link/keepAlive.ts"
import { makeSigner } from "./webCrypto.ts"
import { makeWebSocketTransport } from "./webSocketTransport.ts"

// Jitter can deliver a node's keepalives slightly less or more than `keepAliveMs` apart.
it.each([-1, 0, 50])("a node's keepalives with %i ms of jitter trigger the client's", (jitter) => {
  const socket = { url: "ws://bridge", onmessage: (_: { data: ArrayBuffer }) => {} }
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "Date"], now: 0 })
  vi.stubGlobal("WebSocket", new Proxy(WebSocket, { construct: () => socket }))
  onTestFinished(() => void vi.useRealTimers().unstubAllGlobals())
  const transport = makeWebSocketTransport(new URL(socket.url), makeSigner())
  const keepAlive = new KeepAlive(LIMITS)
  const onPacket = (): void => keepAlive.recordReceive()
  const events = { onPacket, onDrain: vi.fn(), onGoAway: vi.fn(), onClose: vi.fn() }
  transport.dial("", events, new Uint8Array(32))
  let sentMs = 0
  const unsubscribe = transport.subscribeTicks!(() => {
    if (keepAlive.tick(Date.now()) !== "quiet") return
    keepAlive.recordSend()
    sentMs = Date.now()
  })
  for (let i = 0; i < 20; i++) {
    socket.onmessage({ data: new ArrayBuffer(0) })
    vi.advanceTimersByTime(LIMITS.keepAliveMs + jitter)
    expect(Date.now() - sentMs).toBeLessThan(LIMITS.silenceMsMax - LIMITS.keepAliveMs / 2)
  }
  socket.onmessage({ data: new ArrayBuffer(0) })
  unsubscribe()
  expect(vi.getTimerCount()).toBe(0)
})
