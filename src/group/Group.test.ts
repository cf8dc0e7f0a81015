import { createHash } from "node:crypto"
import { Effect } from "effect"
import { assert, it } from "vitest"
import { ANONYMOUS_CLIENTS, getProxiedIdentity, LOCAL_CLIENT } from "../base/clientNames.ts"
import { GroupConfigError } from "./errors.ts"
import { Group, type GroupConfig, parseGroup } from "./Group.ts"
import { decodePlan, toEpochPlan, toGroupConfig } from "./groupPlan.ts"
import {
  allowsAnonymous,
  canConnect,
  checkListenAddress,
  getCaller,
  getPlaintextWarning
} from "./linkPolicy.ts"

const config: GroupConfig = {
  group: "demo",
  faults: "crash",
  durable: false,
  nodes: [
    { id: 3, address: "127.0.0.1:7003" },
    { id: 1, address: "localhost:7001" },
    { id: 2, address: "[::1]:7002" }
  ]
}
const parsed = (value: unknown) => {
  const group = parseGroup(value, "g.json")
  assert.notInstanceOf(group, GroupConfigError)
  return group as Group["Service"]
}
const getRejection = (value: unknown): string => {
  const group = parseGroup(value, "g.json")
  assert.instanceOf(group, GroupConfigError)
  return (group as GroupConfigError).message
}

it("parseGroup sorts the members and defaults f to the largest tolerable value", () => {
  const group = parsed(config)
  assert.deepEqual(group.system.members, [1, 2, 3])
  assert.equal(group.system.faults, 1)
  assert.equal(group.addresses.get(2), "[::1]:7002")
  assert.equal(group.digest.length, 32)
})

it("parseGroup prefixes the address of a TLS node with https://", () => {
  const [first, ...rest] = config.nodes
  const { addresses } = parsed({ ...config, nodes: [{ ...first, tls: true }, ...rest] })
  assert.deepEqual([...addresses.values()].sort(), [
    "[::1]:7002",
    "https://127.0.0.1:7003",
    "localhost:7001"
  ])
})

it("the group digest covers shared settings but not addresses, which proxies change", () => {
  const digest = (change: object) =>
    Buffer.from(parsed({ ...config, ...change }).digest).toString("hex")
  const same = digest({})
  assert.equal(digest({ nodes: config.nodes.toReversed() }), same)
  assert.equal(
    digest({ nodes: config.nodes.map((n) => ({ ...n, address: `127.0.0.9:${n.id}` })) }),
    same
  )
  assert.equal(digest({ nodes: config.nodes.map((n) => ({ ...n, tls: true })) }), same)
  assert.equal(digest({ f: 1 }), same)
  const others = [
    digest({ group: "other" }),
    digest({ durable: true }),
    digest({ f: 0 }),
    digest({ quorums: { a: { needed: 1, of: [1] } } }),
    // This letter has the same low byte in UTF-16 as "a".
    digest({ quorums: { š: { needed: 1, of: [1] } } }),
    digest({ nodes: config.nodes.map((n) => ({ ...n, id: n.id + 1 })) })
  ]
  assert.equal(new Set([same, ...others]).size, 7)
})

it("the group digest covers the epoch, which defaults to 1 and must be a positive uint32", () => {
  const hex = (change: object) =>
    Buffer.from(parsed({ ...config, ...change }).digest).toString("hex")
  const of = (text: string) => createHash("sha256").update(text).digest("hex")
  assert.equal(parsed(config).epoch, 1)
  assert.equal(
    hex({}),
    of('["quorate-group/1","demo",1,"crash",1,false,[1,2,3],[],{},null,117440512]')
  )
  assert.equal(hex({ epoch: 1 }), hex({}))
  assert.equal(
    hex({ epoch: 7 }),
    of('["quorate-group/1","demo",7,"crash",1,false,[1,2,3],[],{},null,117440512]')
  )
  for (const epoch of [0, -1, 1.5, "2", 2 ** 32, null]) {
    assert.match(
      getRejection({ ...config, epoch }),
      /^g\.json: "epoch": invalid epoch .*; expected an integer/
    )
  }
})

const weighted = (...weights: ReadonlyArray<number>) => ({
  ...config,
  nodes: weights.map((weight, i) => ({ id: i + 1, address: `127.0.0.1:700${i + 1}`, weight }))
})

it("weights determine f, and are part of the group digest and of an epoch's configuration", () => {
  const group = parsed(weighted(3_000, 1, 4_000))
  assert.equal(group.system.faults, 3_500)
  const text = '["quorate-group/1","demo",1,"crash",3500,false,[1,2,3],[],{},null,117440512,'
  const digest = createHash("sha256").update(`${text}[3000,1,4000]]`).digest()
  assert.deepEqual([...group.digest], [...digest])
  const plan = toEpochPlan(group)
  assert.deepEqual(decodePlan(plan.encodedConfig, "demo")?.group.digest, group.digest)
  assert.notProperty(toGroupConfig(plan), "f")
  assert.deepEqual(parsed(weighted(1, 1, 1)).digest, parsed(config).digest)
  const fragile = toEpochPlan(parsed({ ...weighted(5, 5), f: 4 }))
  assert.equal(parsed(toGroupConfig(fragile)).system.faults, 4)
})

const all = { needed: 2, of: [1, 2] }
const nodes = (...entries: ReadonlyArray<unknown>) => ({ ...config, nodes: entries })
const named = (rule: unknown) => ({ ...config, quorums: { read: rule } })
const invalidGroups: ReadonlyArray<readonly [string, unknown, RegExp]> = [
  ["a weight of 0", weighted(1, 0, 1), /nodes\[1\]\.weight: invalid weight 0; expected an integer/],
  ["a weight above the limit", weighted(2 ** 42 + 1), /invalid weight 4398046511105/],
  [
    "weights that tolerate no faulty node",
    weighted(5, 5),
    /too little total weight \(10\) to tolerate crash faults of weight 5; add nodes or set "f": 4$/
  ],
  [
    "weights together with learners",
    {
      ...weighted(2, 1),
      faults: "byzantine",
      learners: { a: { quorum: all } },
      agree: [{ learners: ["a"], while: all }]
    },
    /a group with learners cannot have weights/
  ],
  [
    "a non-boolean tls",
    nodes({ id: 1, address: "127.0.0.1:7001", tls: "yes" }),
    /^g\.json: nodes\[0\]\.tls: invalid value "yes"; expected true or false$/
  ],
  [
    "a state size above the limit",
    { ...config, stateBytesMax: 2 ** 40 },
    /^g\.json: "stateBytesMax": invalid size 1099511627776; expected a number of bytes from 1048576/
  ],
  [
    "an unknown transport",
    { ...config, transport: "carrier pigeon" },
    /^g\.json: "transport": invalid transport "carrier pigeon"; expected "http2", "tcp" or "unary"$/
  ],
  [
    "tcp links with TLS",
    { ...nodes({ id: 1, address: "127.0.0.1:7001", tls: true }), transport: "tcp" },
    /^g\.json: a node sets "tls", but transport "tcp" does not support TLS; replace "tls" with/
  ],
  [
    "a quorum of unknown nodes",
    named({ needed: 1, of: [1, { needed: 1, of: [4] }] }),
    /^g\.json: quorums\.read\.of\[1\]\.of\[0\]: unknown node 4; expected a node ID or a nested/
  ],
  [
    "a quorum with a non-JSON value",
    named({ needed: 1, of: [1n] }),
    /\.of\[0\]: invalid value a bigint; expected a node ID or a/
  ],
  [
    "a quorum of size 0",
    named({ needed: 0, of: [1] }),
    /^g\.json: quorums\.read\.needed: invalid threshold 0; expected an integer from 1 to 1, the/
  ],
  [
    "a quorum that is a number",
    named(2),
    /^g\.json: quorums\.read: 2 is not an object; expected a rule such as \{ "needed": 2, .*$/
  ],
  ["a value that is not an object", [], /^g\.json: \[\] is not an object; expected \{ "group"/],
  [
    "an unknown key",
    { ...config, fault: 1 },
    /^g\.json: unknown key "fault"; expected one of group, faults, durable, nodes, f, .*$/
  ],
  [
    "a missing field",
    { ...config, durable: undefined },
    /^g\.json: missing key "durable"; expected true or false$/
  ],
  ["an invalid name", { ...config, group: "a b" }, /^g\.json: "group": invalid group name "a b"; /],
  [
    "an invalid fault model",
    { ...config, faults: "pbft" },
    /^g\.json: "faults": invalid fault model "pbft"; /
  ],
  [
    "a non-boolean durable",
    { ...config, durable: "yes" },
    /invalid value "yes"; expected true or false$/
  ],
  ["a fractional f", { ...config, f: 0.5 }, /"f": invalid number of faults 0\.5; /],
  ["a negative f", { ...config, f: -1 }, /faults -1; expected an integer from 0 to 1 \(/],
  [
    "an f that is too high",
    { ...config, f: 2 },
    /too few nodes \(\d\) to tolerate 2 crash faults; list at least 5 nodes or set "f": 1$/
  ],
  [
    "too many nodes",
    nodes(...Array.from({ length: 1025 }, (_, i) => ({ id: i + 1, address: `h${i}:1` }))),
    /^g\.json: "nodes" has 1025 entries; expected 1 to 1024$/
  ],
  [
    "a nodes field that is not a list",
    { ...config, nodes: {} },
    /^g\.json: "nodes": invalid value \{\}; /
  ],
  ["no nodes", nodes(), /^g\.json: "nodes" has 0 entries; expected 1 to 1024$/],
  ["too few nodes", { ...config, faults: "byzantine", f: 1 }, /^g\.json: .*; /],
  [
    "an unknown key in a node",
    nodes({ id: 1, adress: "x" }),
    /^g\.json: nodes\[0\]: unknown key "adress"; expected one of id, address, tls, key, weight$/
  ],
  [
    "a node without an address",
    nodes({ id: 1 }),
    /^g\.json: nodes\[0\]: missing key "address"; expected "host:port" with a port from 1 to 65535$/
  ],
  [
    "an id of 0",
    nodes({ id: 0, address: "localhost:1" }),
    /^g\.json: nodes\[0\]\.id: invalid node ID 0; expected an integer/
  ],
  [
    "a duplicate id",
    nodes({ id: 1, address: "localhost:1" }, { id: 1, address: "localhost:2" }),
    /^g\.json: nodes\[1\]: duplicate node ID 1; use a unique value for each node$/
  ],
  [
    "a duplicate address",
    nodes({ id: 1, address: "localhost:1" }, { id: 2, address: "localhost:1" }),
    /^g\.json: nodes\[1\]: duplicate address localhost:1; /
  ],
  [
    "an address without a port",
    nodes({ id: 1, address: "localhost" }),
    /invalid address "localhost"; expected "host:port"/
  ],
  [
    "an out-of-range port",
    nodes({ id: 1, address: "localhost:70000" }),
    /invalid address "localhost:70000"; /
  ],
  ["a URL", nodes({ id: 1, address: "http://localhost:7000" }), /invalid address "http/]
]
it.each(invalidGroups)("parseGroup rejects %s with a one-line error", (_name, value, message) => {
  const text = getRejection(value)
  assert.match(text, message)
  assert.notInclude(text, "\n")
})

it("Group.layer fails with the error of parseGroup", async () => {
  const failure = await Effect.runPromise(
    Group.use(Effect.succeed).pipe(
      Effect.provide(Group.layer({ ...config, group: "" }, "here.json")),
      Effect.flip
    )
  )
  assert.match(failure.message, /^here\.json: "group": invalid group name ""; /)
})

it("parseGroup requires valid keys for all nodes or none, and includes them in the digest", () => {
  const key = (digit: string) => digit.repeat(64)
  const keyed = (...digits: ReadonlyArray<string | undefined>) => ({
    ...config,
    nodes: config.nodes.map((n, i) => {
      const digit = digits[i]
      return digit === undefined ? n : { ...n, key: digit.length === 1 ? key(digit) : digit }
    })
  })
  const group = parsed(keyed("a", "b", "c"))
  assert.deepEqual(group.keys.get(1), new Uint8Array(32).fill(0xbb))
  assert.equal(parsed(config).keys.size, 0)
  const digests = [config, keyed("a", "b", "c"), keyed("b", "a", "c")].map((it) =>
    Buffer.from(parsed(it).digest).toString("hex")
  )
  assert.equal(new Set(digests).size, 3)
  assert.deepEqual(parsed(keyed("A", "B", "C")).digest, group.digest)
  assert.match(getRejection(keyed("a", "b")), /^g\.json: missing "key" for node 2; /)
  assert.match(getRejection(keyed("a", "a", "b")), /^g\.json: nodes\[1\]: duplicate key a{64}; /)
  assert.match(
    getRejection(keyed("xyz", "b", "c")),
    /invalid public key "xyz"; expected 64 hexadecimal digits$/
  )
  const loop: { self?: unknown } = {}
  loop.self = loop
  for (const it of [1n, loop, null, 7, "a".repeat(63), `${key("a")}\n`, "\u0660".repeat(64)]) {
    const [first, ...others] = keyed("a", "b", "c").nodes
    const odd = { ...config, nodes: [{ ...first, key: it }, ...others] }
    assert.match(
      getRejection(odd),
      /^g\.json: nodes\[0\]\.key: invalid public key .*; expected 64 hexadecimal digits$/
    )
  }
  const hint =
    /^g\.json: nodes\[0\]\.key: insecure key "0+…: its signatures can be forged; generate a new/
  assert.match(getRejection(keyed("0", "b", "c")), hint)
})

const loopback = ["127.0.0.1:1", "127.9.9.9:2", "localhost:3"]
const remote = ["127.0.0.1:1", "10.0.0.7:2", "127.0.0.1:3"]
const makeConfig = (addresses: ReadonlyArray<string>, keyed: boolean, overrides: object = {}) => ({
  ...config,
  nodes: addresses.map((address, i) => ({
    id: i + 1,
    address,
    ...(keyed && { key: `${i + 1}`.repeat(64) })
  })),
  ...overrides
})

it("parseGroup defaults to plaintext only for a loopback group without keys", () => {
  const security = (...args: Parameters<typeof makeConfig>) => parsed(makeConfig(...args)).security
  assert.equal(security(loopback, false), "plaintext")
  assert.equal(security(loopback, true), "encrypted")
  assert.equal(security(loopback, true, { security: "encrypted" }), "encrypted")
  assert.equal(security(remote, true), "encrypted")
  assert.equal(security(remote, true, { security: "encrypted" }), "encrypted")
  assert.equal(security(remote, true, { security: "plaintext" }), "plaintext")
  assert.equal(security(remote, false, { security: "plaintext" }), "plaintext")
  const elsewhere = [
    "example.org:1",
    "0.0.0.0:1",
    "[::]:1",
    "127.0.0.1.example.org:1",
    "[fe80::1]:1"
  ]
  for (const address of elsewhere) {
    assert.equal(security([address, ...loopback], true), "encrypted", address)
    const message = getRejection(makeConfig([...loopback, address], false))
    const reason = "so links default to encrypted; generate keys with npx quorate keygen"
    assert.include(
      message,
      `g.json: missing node keys: node 4 has the non-loopback address ${address}, ${reason}`
    )
  }
})

it("parseGroup defaults to encrypted links even if the nodes use TLS", () => {
  const secure = (addresses: ReadonlyArray<string>) => {
    const group = makeConfig(addresses, true)
    return parsed({ ...group, nodes: group.nodes.map((node) => ({ ...node, tls: true })) }).security
  }
  assert.deepEqual([loopback, remote].map(secure), ["encrypted", "encrypted"])
})

it("checkListenAddress allows a non-loopback address only with keys or explicit plaintext", () => {
  const problem = (listen: string, more: object, keyed = false) =>
    checkListenAddress(parsed(makeConfig(loopback, keyed, more)), listen)
  assert.match(
    problem("0.0.0.0:1", {})!.reason,
    /^listen address 0\.0\.0\.0:1 is reachable from other /
  )
  assert.isUndefined(problem("127.0.0.1:9", {}))
  assert.isUndefined(problem("0.0.0.0:1", { security: "plaintext" }))
  assert.isUndefined(problem("0.0.0.0:1", {}, true))
})

it("parseGroup rejects an unknown security level, and encrypted links without keys", () => {
  for (const security of ["mac", "", 1, null, ["plaintext"]]) {
    const names =
      /^g\.json: "security": invalid security level .*; expected "plaintext" or "encrypted"$/
    assert.match(getRejection(makeConfig(loopback, true, { security })), names)
  }
  const keyless =
    /^g\.json: "security": encrypted links require a key for every node; generate keys/
  assert.match(getRejection(makeConfig(loopback, false, { security: "encrypted" })), keyless)
})

it("canConnect admits only members and listed clients unless clients is set to any", () => {
  const key = "a".repeat(64)
  const other = new Uint8Array(32).fill(0xbb)
  const open = parsed(makeConfig(remote, true, { clients: "any" }))
  const closed = parsed(makeConfig(remote, true, { clients: [key.toUpperCase()] }))
  const none = parsed(makeConfig(remote, true, { clients: [] }))
  const [listed, member] = [new Uint8Array(32).fill(0xaa), closed.keys.get(2)!]
  const rights = (group: Group["Service"]) =>
    [listed, other, member].map((one) => canConnect(group, one))
  assert.deepEqual(rights(open), [true, true, true])
  assert.deepEqual(rights(closed), [true, false, true])
  assert.deepEqual(rights(none), [false, false, true])
  for (const addresses of [loopback, remote])
    assert.deepEqual(rights(parsed(makeConfig(addresses, true))), [false, false, true])
  assert.match(
    getRejection(makeConfig(loopback, false, { clients: [key] })),
    /"clients": clients cannot be authenticated/
  )
  assert.match(
    getRejection(makeConfig(remote, true, { clients: key })),
    /"clients": invalid value "aa.*; expected a list of up/
  )
  assert.match(
    getRejection(makeConfig(remote, true, { clients: ["x"] })),
    /clients\[0\]: invalid public key "x"; expected/
  )
})

it("listed operators can connect and have operator permissions, unlike anonymous clients", () => {
  const [key, other] = ["a".repeat(64), "b".repeat(64)]
  const open = parsed(makeConfig(remote, true))
  const group = parsed(makeConfig(remote, true, { clients: [], operators: [key] }))
  assert.isTrue(canConnect(group, new Uint8Array(32).fill(0xaa)))
  const own = group.keys.get(1)!
  const ownHex = Buffer.from(own).toString("hex")
  const names = [key, other, ownHex, LOCAL_CLIENT, ANONYMOUS_CLIENTS, getProxiedIdentity(ownHex)]
  const operators = (it: Group["Service"]) =>
    names.map((name) => getCaller(it, name, own).isOperator)
  assert.deepEqual(operators(group), [true, false, true, true, false, false])
  // In Byzantine mode a member may be faulty, so membership does not confer operator permissions.
  const byzantine = { ...group, faults: "byzantine" } as const
  assert.deepEqual(operators(byzantine), [true, false, false, false, false, false])
  assert.deepEqual(operators(open), Array(6).fill(undefined))
  assert.deepEqual(getCaller(group, key).key, new Uint8Array(32).fill(0xaa))
  for (const name of [ANONYMOUS_CLIENTS, getProxiedIdentity(ownHex)])
    assert.strictEqual(getCaller(group, name).key.length, 0)

  const plaintext = parsed(makeConfig(loopback, false))
  assert.deepEqual(getCaller(plaintext, key), { key: new Uint8Array(), isOperator: true })
  const why = /"operators": clients cannot be authenticated over plaintext links; set "security"/
  assert.match(getRejection(makeConfig(loopback, false, { operators: [key] })), why)
})

it('allowAnonymous "mounted" requires a closed group, and keeps the own port closed', () => {
  const mounted = { allowAnonymous: "mounted" } as const
  assert.isFalse(allowsAnonymous(parsed(makeConfig(remote, true, mounted))))
  const bypass = /any client could bypass the mounted routes/
  assert.match(getRejection(makeConfig(remote, true, { ...mounted, clients: "any" })), bypass)
  assert.match(getRejection(makeConfig(loopback, false, mounted)), bypass)
})

it("allowsAnonymous requires allowAnonymous, except in a plaintext loopback group", () => {
  const serves = (...args: Parameters<typeof makeConfig>) =>
    allowsAnonymous(parsed(makeConfig(...args)))
  assert.isTrue(serves(loopback, false))
  assert.isFalse(serves(loopback, false, { allowAnonymous: false }))
  assert.isFalse(serves(loopback, true))
  assert.isFalse(serves(remote, true, { clients: "any" }))
  assert.isFalse(serves(remote, true, { security: "plaintext" }))
  assert.isTrue(serves(remote, true, { clients: "any", allowAnonymous: true }))
  const message = getRejection(makeConfig(remote, true, { allowAnonymous: true }))
  assert.match(message, /"allowAnonymous" accepts clients without a key, but "clients" restricts/)
})

it("the group digest excludes security, clients and operators, which each host decides", () => {
  const digest = (more: object) =>
    Buffer.from(parsed(makeConfig(remote, true, more)).digest).toString("hex")
  const demands = [
    {},
    { security: "plaintext" },
    { security: "encrypted" },
    { clients: [] },
    { operators: [] }
  ]
  assert.equal(new Set(demands.map(digest)).size, 1)
})

it("getPlaintextWarning describes the exposure of plaintext links", () => {
  const notice = (...args: Parameters<typeof makeConfig>) =>
    getPlaintextWarning(parsed(makeConfig(...args)))
  assert.match(notice(loopback, false)!, /^links are plaintext: any process on this machine can /)
  assert.match(
    notice(remote, true, { security: "plaintext" })!,
    /: anyone with network access to the /
  )
  assert.isUndefined(notice(remote, true))
  const { nodes, ...plain } = makeConfig(remote, true, { security: "plaintext" })
  const tls = { ...plain, nodes: nodes.map((node) => ({ ...node, tls: true })) }
  assert.match(getPlaintextWarning(parsed(tls))!, /^links are protected only by TLS, /)
})
