/** Keep-alive frames keep an idle link open through a proxy that closes idle streams. */
import { assert, describe, it } from "vitest"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { Handshake } from "../../../src/link/handshake.ts"
import { LinkDriver } from "../../../src/link/link.ts"
import { makeConnectTransport } from "../../../src/platform-node/http2/connectTransport.ts"
import { eventually } from "../../support/eventually.ts"
import { plaintextAcceptor, plaintextDialer } from "../../support/harnesses/link.ts"
import { ConnectionRecorder, listen } from "../../support/network/connections.ts"
import { IDLE_1S, PROXIES, StockProxy } from "../../support/network/reverseProxies.ts"

/** Scaled for a one-second idle timeout, as the defaults are for a one-minute idle timeout. */
const limits: Limits = { ...LIMITS, keepAliveMs: 250, silenceMsMax: 750, helloTimeoutMs: 30_000 }

const makeLink = (handshake: Handshake) => {
  const ends: Array<string> = []
  const link: LinkDriver = new LinkDriver({
    limits,
    remote: "the other side",
    handshake,
    nowMs: () => performance.now(),
    onChannelOffer: () => ({ code: "wrong_group", detail: "none here" }),
    onOpen: () => {},
    onGoAway: () => {},
    onClose: (end) => void ends.push(end.text),
    scheduleFlush: () => queueMicrotask(() => link.flush())
  })
  return { link, ends }
}

describe.each(PROXIES)("%s with an idle timeout", (name) => {
  it("closes an idle stream, but not a link that sends keep-alives", async () => {
    const proxy = await StockProxy.start(name, "between", { changes: IDLE_1S[name] })
    const transport = makeConnectTransport(limits)
    const [near, far] = [makeLink(plaintextDialer()), makeLink(plaintextAcceptor())]
    // The first connection carries the link, and the second sends nothing.
    const taken = [far.link]
    await listen(transport, proxy.address(7101), (connection) => {
      const link = taken.shift()
      link?.begin(connection)
      return link?.events ?? new ConnectionRecorder().events
    })
    near.link.begin(transport.dial(proxy.address(7001), near.link.events))
    await eventually(() => near.link.core.isOpen)
    const silent = new ConnectionRecorder()
    transport.dial(proxy.address(7001), silent.events)
    const cut = (): boolean => {
      near.link.tick()
      far.link.tick()
      return silent.closes.length > 0
    }
    await eventually(cut)
    assert.deepEqual([near.ends, far.ends], [[], []])
    near.link.close({ code: "canceled", detail: "enough" })
    await eventually(() => far.ends.length > 0)
  })
})
