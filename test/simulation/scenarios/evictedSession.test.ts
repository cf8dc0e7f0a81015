import { expect, it } from "vitest"
import { bracha } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const text = { text: "a" }
const of = (n: number) => ({ client: n, openedMs: 1_000 * n })

it("votes from peers never reopen an evicted session, even after a restart", () => {
  const group = new SteppedGroup(bracha, 4, "byzantine", { sessionsMax: 2 })
  group.atMs = 20_000
  group.call(1, "broadcast", text, of(1))
  group.pass()
  expect(group.sent(1)).not.toEqual([])
  for (const n of [2, 3]) group.call(1, "broadcast", text, of(n))
  const sent = group.sent(1)
  const check = (): void => {
    for (const peer of [2, 3, 4])
      for (const index of [1, 9]) group.send(peer, 1, "echo", text, { ...of(1), index })
    group.pass()
    expect(group.sent(1)).toEqual(sent)
    expect(group.sizes(1)).toMatchObject({ sessions: 2, earlyVotes: 0 })
    expect(group.counts(1)["expired_message"]).toBeGreaterThan(5)
  }
  check()
  group.restart(1)
  check()
})
