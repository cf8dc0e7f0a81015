import { describe, expect, it } from "vitest"
import { LIMITS } from "../base/limits.ts"
import { KeepAlive } from "./keepAlive.ts"

const { keepAliveMs, silenceMsMax, tickMs } = LIMITS

describe("KeepAlive", () => {
  it("requests a keep-alive whenever nothing has been sent for keepAliveMs", () => {
    const link = new KeepAlive(LIMITS)
    const sent: Array<number> = []
    for (let ms = 0; ms <= 3 * keepAliveMs; ms += tickMs) {
      link.recordReceive()
      if (link.tick(ms) !== "quiet") continue
      link.recordSend()
      sent.push(ms)
    }
    expect(sent.length).toBe(2)
    expect(sent[0]).toBe(keepAliveMs)
  })

  it("declares the link dead when nothing has been received for silenceMsMax", () => {
    const link = new KeepAlive(LIMITS)
    let ms = 0
    while (link.tick(ms) !== "dead") ms += tickMs
    expect(ms).toBe(silenceMsMax + tickMs)
  })

  it("gives a process that was paused one tick to read before declaring the link dead", () => {
    const link = new KeepAlive(LIMITS)
    link.tick(0)
    const wokenMs = 2 * silenceMsMax
    expect(link.tick(wokenMs)).toBe("quiet")
    link.recordReceive()
    expect(link.tick(wokenMs + tickMs)).not.toBe("dead")
    expect(link.tick(wokenMs + silenceMsMax)).not.toBe("dead")
  })
})
