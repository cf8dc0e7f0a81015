import { describe, expect, it } from "vitest"
import { makeHello } from "../../test/support/link.ts"
import type { Hello } from "../wire/channelHello.ts"
import { checkHello, checkRollback } from "./checkHello.ts"

describe("two hellos", () => {
  it("fit together when version, group and digest are the same", () => {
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
      "node 2 speaks link version 9, node 1 speaks 1: run one version of Quorate on both"
    ],
    [
      "groups",
      makeHello(0, { group: "h" }),
      "wrong_group",
      'a client belongs to group "h", node 1 to "g": check the address in the group file'
    ],
    [
      "digests",
      makeHello(2, { groupDigest: ab }),
      "wrong_group",
      'group "g" has digest abababababababab at node 2, 0101010101010101 at node 1: ' +
        "epoch, faults, f, durable, the node ids or keys differ; use one group file everywhere"
    ],
    [
      "protocols",
      makeHello(2, { protocols: ab }),
      "wrong_group",
      'node 2 runs other services, methods or lanes than node 1 of "g": ' +
        "run one version of the program on all"
    ],
    [
      "members that are one",
      makeHello(1),
      "wrong_group",
      'both sides are node 1 of group "g": give every process its own id'
    ]
  ]
  for (const [reason, theirs, code, detail] of refused) {
    it(`are refused with a reason and a hint for different ${reason}`, () => {
      const protocols = new Uint8Array(32).fill(0xcd)
      expect(checkHello(makeHello(1, { protocols }), theirs)).toEqual({ code, detail })
    })
  }
})

it("a node whose log ends before what a member has received is told to put the newest back", () => {
  expect(checkRollback(1, makeHello(2, { receivedSequence: 7 }), 7)).toBeUndefined()
  expect(checkRollback(1, makeHello(2, { receivedSequence: 7 }), 6)).toEqual({
    reason:
      "node 2 has received message 7 of node 1, whose log ends at 6: " +
      "its data folder is empty or an older copy",
    hint: "put the newest folder back, or replace this node by a member with a new id"
  })
})
