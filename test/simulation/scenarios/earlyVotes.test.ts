/**
 * Ready votes that arrive before their instance opens are buffered. They must then be counted one
 * at a time, so that f + 1 votes make the node send its own ready before 2f + 1 votes make it
 * deliver. Other nodes may need that ready.
 */
import { describe, expect, it } from "vitest"
import { bracha } from "../../support/stepped/jsonProtocol.ts"
import { type InFlightMessage, SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const NODE = 4
const text = { text: "a" }
/** A session that was opened before the call under test. */
const older = { client: 9, openedMs: 500 }

type Heard = (message: InFlightMessage) => boolean
/** Node 2 never receives the ready of node 3. */
const DEAF: Heard = ({ from, to, phase }) => !(from === 3 && to === 2 && phase === "ready")

/** Returns the phases that a node has sent, and whether it has delivered. */
const did = (group: SteppedGroup, id: number) => ({
  sent: group.sent(id).map(({ phase }) => phase),
  delivered: group.ended(id).length > 0
})

/** Lets every node but node 4 run the call. Node 4 gets only readies, and has no free session. */
const waiting = (size: number, heard: Heard = () => true): SteppedGroup => {
  const group = new SteppedGroup(bracha, size, "byzantine", { sessionsMax: 1 })
  group.call(NODE, "broadcast", text, older)
  group.pass(({ from }) => from !== NODE)
  for (const id of group.ids) if (id !== NODE) group.call(id, "broadcast", text)
  group.pass((message) => message.to !== NODE && heard(message))
  // Drop the echoes, because they would also make node 4 send a ready.
  group.lose(({ to, phase }) => to === NODE && phase === "echo")
  group.pass(heard)
  // Only now is the older session old enough to be evicted.
  group.atMs = 20_000
  return group
}

describe("early ready votes", () => {
  it.each([4, 7])("make a node send its ready before it delivers, with %d nodes", (size) => {
    const group = waiting(size)
    expect(group.sizes(NODE)).toMatchObject({ earlyVotes: size - 1, sessions: 1 })
    // This echo belongs to the older session.
    expect(did(group, NODE)).toEqual({ sent: ["echo"], delivered: false })
    // The client's own request evicts that session, and opens the instance.
    group.call(NODE, "broadcast", text)
    const all = { sent: ["echo", "echo", "ready"], delivered: true }
    expect(did(group, NODE)).toEqual(all)
    expect(group.sizes(NODE)).toMatchObject({ earlyVotes: 0 })
    // A restart counts the votes again, but does not produce a second ready.
    group.restart(NODE)
    group.reconnect(NODE)
    group.pass()
    expect(did(group, NODE)).toEqual(all)
  })

  it("have the same effect if the request never reaches the node", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of [1, 2, 3]) group.call(id, "broadcast", text)
    group.pass(({ to }) => to !== NODE)
    group.pass()
    expect(did(group, NODE)).toEqual({ sent: ["ready"], delivered: true })
  })

  it("produce the ready that another node needs in order to deliver", () => {
    const group = waiting(4, DEAF)
    expect(group.ended(2)).toEqual([])
    group.call(NODE, "broadcast", text)
    group.pass(DEAF)
    expect(group.ended(2)).toEqual([1])
  })
})
