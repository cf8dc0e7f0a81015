import { describe, expect, it } from "vitest"
import { makeHello } from "../../test/support/harnesses/link.ts"
import type { Hello } from "../wire/channelHello.ts"
import { checkHello, checkRollback } from "./checkHello.ts"

describe("checkHello", () => {
  it("accepts members and clients with the same version, group and digest", () => {
    expect(checkHello(makeHello(1), makeHello(2))).toBeUndefined()
    expect(checkHello(makeHello(1), makeHello(0))).toBeUndefined()
    expect(checkHello(makeHello(0), makeHello(1))).toBeUndefined()
  })

  const ab = new Uint8Array(32).fill(0xab)
  const refused: ReadonlyArray<readonly [string, Hello, string, string]> = [
    [
      "versions",
      makeHello(2, { version: 9 }),
      "unsupported_version",
      "link version mismatch: node 2 uses 9, but node 1 supports 1; " +
        "run the same Quorate version on both"
    ],
    [
      "groups",
      makeHello(0, { group: "h" }),
      "wrong_group",
      'group mismatch: a client is in group "h", but node 1 is in "g"; ' +
        "check the address in the group file"
    ],
    [
      "digests",
      makeHello(2, { groupDigest: ab }),
      "wrong_group",
      'group file mismatch: "g" has digest abababababababab at node 2 but 0101010101010101 ' +
        "at node 1 (the epoch, faults, f, durable, node IDs, keys or weights differ); " +
        "use the same group file everywhere"
    ],
    [
      "protocols",
      makeHello(2, { definitions: "p/vote call=phase signed=true" }),
      "wrong_group",
      'protocol mismatch: p/vote has signed=true on node 2, but no "signed" on node 1; ' +
        "keep its definition, and add a new method instead"
    ],
    [
      "duplicate node ID",
      makeHello(1),
      "wrong_group",
      'duplicate node ID: both peers are node 1 of group "g"; give each process a unique ID'
    ]
  ]
  for (const [reason, theirs, code, detail] of refused) {
    it(`rejects a peer with a reason and a hint (${reason})`, () => {
      const definitions = "p/vote call=phase"
      const goodbye = { code, detail, ...(reason === "digests" && { groupFileDiffers: true }) }
      expect(checkHello(makeHello(1, { definitions }), theirs)).toEqual(goodbye)
    })
  }
})

it("checkRollback reports a stale WAL if a peer has received messages beyond its end", () => {
  expect(checkRollback(1, makeHello(2, { receivedSequence: 7 }), 7)).toBeUndefined()
  expect(checkRollback(1, makeHello(2, { receivedSequence: 7 }), 6)).toEqual({
    reason:
      "data directory is empty or stale: " +
      "node 2 has received message 7 from node 1, whose log ends at 6",
    hint: "restore the latest data directory or replace this node with a member that has a new ID"
  })
})
