import { expect, it } from "vitest"
import { LIMITS } from "../../../src/base/limits.ts"
import type { PersistentChannelPort } from "../../../src/link/linkPool.ts"
import { makeSiblingOpener } from "../../../src/runtime/client/sharedChannel.ts"
import type { Channel } from "../../link/channel.ts"

it("makeSiblingOpener reopens a previously open channel without backoff", () => {
  let nowMs = 0
  const opened: Array<PersistentChannelPort> = []
  const beside = { isClosed: false } as Channel
  const main = {
    openSibling: (port: PersistentChannelPort) => {
      opened.push(port)
      return beside
    }
  }
  const nothing = () => {}
  const options = { limits: LIMITS, hello: {}, onUp: nothing, onDown: nothing }
  const clock = { nowMs: () => nowMs }
  const channel = makeSiblingOpener(clock, () => main as never)({} as never, 1, options as never)
  for (let times = 1; times <= 10; times++) {
    expect(opened).toHaveLength(times)
    const port = opened.at(-1)!
    port.onOpen(beside, {} as never)
    port.onClose(beside, { scope: "channel", by: "peer", goodbye: undefined, text: "" })
    channel.tick()
    expect(opened).toHaveLength(times)
    nowMs += LIMITS.redialMsMin
    channel.tick()
  }
})
