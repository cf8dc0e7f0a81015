/** Tests the values and strings from which a group's members can be configured. */
import { Effect, type Layer } from "effect"
import { describe, expect, it } from "vitest"
import { Group } from "../group/Group.ts"
import * as NodeGroup from "./NodeGroup.ts"

const kv = { group: "kv", faults: "crash", durable: false, security: "plaintext" } as const

/** Returns the group's node IDs and addresses, or the message of its configuration error. */
const seen = <E extends Error>(layer: Layer.Layer<Group, E>): Promise<string> =>
  Effect.runPromise(
    Group.use(({ addresses }) => Effect.succeed([...addresses].map(String).join(" "))).pipe(
      Effect.provide(layer),
      Effect.catch((error) => Effect.succeed(error.message))
    )
  )
const given = (addresses: Parameters<typeof Group.nodes>[0]) =>
  seen(NodeGroup.layer({ ...kv, nodes: Group.nodes(addresses) }))

describe("Group.nodes", () => {
  it.each([
    ["a list", ["a:1", "b:2", "c:3"]],
    ["an object", { 3: "c:3", 1: "a:1", 2: "b:2" }],
    ["a string", "a:1,b:2, c:3,"],
    ["a string with IDs", " 1=a:1, 2 = b:2,3=c:3"]
  ])("accepts %s", async (_, addresses) => {
    expect(await given(addresses)).toBe("1,a:1 2,b:2 3,c:3")
  })

  it("accepts a Map and preserves its order", async () => {
    const addresses = new Map([
      [7, "c:3"],
      [5, "a:1"],
      [6, "b:2"]
    ])
    expect(await given(addresses)).toBe("7,c:3 5,a:1 6,b:2")
  })

  it.each([
    ["an empty list", [], /^group: "nodes" has 0 entries; expected 1 to 1024$/],
    ["an unset variable", undefined, /^group: "nodes" has 0 entries; expected 1 to 1024$/],
    [
      "a missing port",
      "a:1,b",
      /^group: nodes\[1\]\.address: invalid address "b"; expected "host:port"/
    ],
    [
      "an invalid ID",
      "x=a:1",
      /^group: nodes\[0\]\.id: invalid node ID "x"; expected an integer from/
    ],
    [
      "an invalid object key",
      { one: "a:1" } as never,
      /\.id: invalid node ID "one"; expected an integer from/
    ],
    [
      "a duplicate ID",
      "1=a:1,1=b:1",
      /^group: nodes\[1\]: duplicate node ID 1; use a unique value/
    ],
    [
      "two aliases of one address",
      ["localhost:1", "127.0.0.1:1"],
      /duplicate address 127.0.0.1:1; use/
    ],
    [
      "host names that differ only in case",
      ["Node:1", "node:1"],
      /^group: nodes\[1\]: duplicate address node:1/
    ]
  ])("yields a configuration error for %s", async (_, addresses, line) => {
    expect(await given(addresses)).toMatch(line)
  })

  it("works with layerMember, which rejects an unknown node ID", async () => {
    const nodes = Group.nodes(["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"])
    expect(await seen(NodeGroup.layerMember({ ...kv, nodes }, 2))).toContain("2,127.0.0.1:7002")
    const line = await seen(NodeGroup.layerMember({ ...kv, nodes }, 4))
    expect(line).toBe('group: unknown node 4 in group "kv"; expected one of 1, 2, 3')
  })
})
