import { expect, it } from "vitest"
import { LIMITS } from "../../../src/base/limits.ts"
import type { Channel } from "../../../src/link/link.ts"
import type { LastingChannelPort } from "../../../src/link/linkPool.ts"
import { openBeside } from "../../../src/runtime/client/sharedChannel.ts"

it("a channel that was open opens again soon, however often it has closed", () => {
  let nowMs = 0
  const opened: Array<LastingChannelPort> = []
  const beside = { isClosed: false } as Channel
  const main = {
    openBeside: (port: LastingChannelPort) => {
      opened.push(port)
      return beside
    }
  }
  const nothing = () => {}
  const options = { limits: LIMITS, hello: {}, up: nothing, down: nothing }
  const clock = { nowMs: () => nowMs }
  const channel = openBeside(clock, () => main as never)({} as never, 1, options as never)
  for (let times = 1; times <= 10; times++) {
    expect(opened).toHaveLength(times)
    const port = opened.at(-1)!
    port.opened(beside, {} as never)
    port.closed(beside, { what: "channel", by: "peer", goodbye: undefined, text: "" })
    channel.tick()
    expect(opened).toHaveLength(times)
    nowMs += LIMITS.redialMsMin
    channel.tick()
  }
})
