/** Tests the values and strings from which a group's members can be configured. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { Config, ConfigProvider, Effect, Layer } from "effect"
import { describe, expect, it } from "vitest"
import { makeTempDir } from "../../test/support/processes/program.ts"
import { Group, type GroupConfig } from "../runtime/group/Group.ts"
import { Member } from "../runtime/host/Member.ts"
import * as NodeGroup from "./NodeGroup.ts"

const KEYS = ["1", "2", "3"].map((digit) => digit.repeat(64))

const makeGroup = (nodes: GroupConfig["nodes"]): GroupConfig => ({
  group: "kv",
  faults: "crash",
  durable: true,
  nodes: nodes.map((node) => ({ ...node, key: KEYS[node.id - 1]! }))
})
const group = Config.map(Config.String("KV_NODES"), (nodes) => makeGroup(Group.nodes(nodes)))
const ClientLive = NodeGroup.layerConfig({ group })
const MemberLive = NodeGroup.layerMemberConfig({
  group,
  id: Config.Int("KV_ID"),
  dataDir: Config.String("KV_DATA_DIR"),
  init: Config.Boolean("KV_INIT").pipe(Config.withDefault(false))
})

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

const withEnv = <A, E>(layer: Layer.Layer<A, E>, env: Record<string, string>) =>
  Layer.provide(layer, ConfigProvider.layer(ConfigProvider.fromEnv({ env })))
const KV_NODES = "node-1.test:7001, node-2.test:7001, node-3.test:7001"

describe("NodeGroup.layerConfig", () => {
  it("reads the members from a variable", async () => {
    const nodes = await seen(withEnv(ClientLive, { KV_NODES }))
    expect(nodes).toBe("1,node-1.test:7001 2,node-2.test:7001 3,node-3.test:7001")
  })

  it("reads the path of a group file from a variable", async () => {
    const layer = NodeGroup.layerConfig({ group: Config.String("GROUP_FILE") })
    const GROUP_FILE = join(makeTempDir(), "group.json")
    writeFileSync(GROUP_FILE, JSON.stringify({ ...kv, f: 0, nodes: Group.nodes("a:1") }))
    expect(await seen(withEnv(layer, { GROUP_FILE }))).toBe("1,a:1")
  })

  it("names a missing variable", async () => {
    expect(await seen(withEnv(ClientLive, {}))).toContain("KV_NODES")
  })

  it("rejects the watch option for a group that has no file", async () => {
    const layer = NodeGroup.layerConfig({ group, watch: Config.succeed(true) })
    expect(await seen(withEnv(layer, { KV_NODES }))).toContain('"watch" requires a group file')
  })
})

describe("NodeGroup.layerMemberConfig", () => {
  it("reads the node's ID and options from variables", async () => {
    const env = { KV_NODES, KV_ID: "2", KV_DATA_DIR: makeTempDir(), KV_INIT: "true" }
    const read = Member.useSync(({ id, init, disk }) => [id, init, disk !== undefined])
    const member = await Effect.runPromise(Effect.provide(read, withEnv(MemberLive, env)))
    expect(member).toEqual([2, true, true])
  })

  it("names a malformed variable", async () => {
    const env = { KV_NODES, KV_ID: "two", KV_DATA_DIR: "data" }
    expect(await seen(withEnv(MemberLive, env))).toContain("KV_ID")
  })
})
