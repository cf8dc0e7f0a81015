/** `quorate keygen` creates the files that nodes and clients need, and never overwrites a file. */
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync
} from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { afterAll, beforeEach, describe, expect, it } from "vitest"
import { toHex } from "../../../src/base/bytes.ts"
import { type Group, GroupConfigError, parseGroup } from "../../../src/group/Group.ts"
import { generateKey, parseSigner } from "../../../src/platform-node/keys/nodeKeys.ts"
import { ROOT } from "../../repository/sources.ts"
import { runKeygen, runQuorate } from "../../support/cli.ts"
import { execute, getProgramArgs, Program } from "../../support/processes/program.ts"

const root = mkdtempSync(join(tmpdir(), "quorate-keygen-"))
afterAll(() => rmSync(root, { recursive: true, force: true }))
let count = 0
let out: string
beforeEach(() => {
  out = join(root, `${++count}`)
})

const GROUP = ["--group", "demo", "--nodes", "4"]
const make = (...more: ReadonlyArray<string>) => runKeygen([...GROUP, "--out", out, ...more])
const readGroup = (folder: string): Group["Service"] => {
  const file = join(folder, "group.json")
  const group = parseGroup(JSON.parse(readFileSync(file, "utf8")), file)
  expect(group).not.toBeInstanceOf(GroupConfigError)
  return group as Group["Service"]
}
const readPublicKey = (file: string): string =>
  toHex(parseSigner(readFileSync(file, "utf8"))!.publicKey)
const mode = (path: string): number => statSync(path).mode & 0o777

describe("quorate keygen --group", () => {
  it("writes owner-only key files, and lists the public keys in the group file", () => {
    const { code, stdout, stderr } = make()
    expect([code, stderr]).toEqual([0, ""])
    const group = readGroup(out)
    expect(group).toMatchObject({ name: "demo", faults: "byzantine", durable: false })
    expect(group.security).toBe("encrypted")
    expect(group.clients).toEqual(new Set([readPublicKey(join(out, "client.pem"))]))
    expect(mode(join(out, "client.pem"))).toBe(0o600)
    expect(group.system.members).toEqual([1, 2, 3, 4])
    expect([...group.addresses.values()]).toEqual([1, 2, 3, 4].map((id) => `127.0.0.1:700${id}`))
    for (const [id, key] of group.keys) {
      const file = join(out, `node-${id}.pem`)
      expect(readPublicKey(file)).toBe(toHex(key))
      expect(mode(file)).toBe(0o600)
      expect(stdout).toContain(`${file}: private key of node ${id}\n`)
    }
    expect(stdout).toMatch(/group\.json: group demo, 4 nodes \(up to 1 faulty\), encrypted/)
    expect(readdirSync(out)).toHaveLength(6)
    expect(mode(out)).toBe(0o700)
  })

  it("writes every option to the group file", () => {
    const addresses = ["a.example.org:1", "b.example.org:2", "[fe80::1]:3"]
    const args = ["--group", "far", "--nodes", "3", "--out", out, "--faults", "crash", "--durable"]
    const at = addresses.flatMap((address) => ["--address", address])
    const more = ["--f", "0", "--security", "encrypted", "--clients", "2"]
    expect(runKeygen([...args, ...at, ...more]).code).toBe(0)
    const group = readGroup(out)
    expect(group).toMatchObject({ faults: "crash", durable: true, security: "encrypted" })
    expect(group.system.faults).toBe(0)
    expect([...group.addresses.values()]).toEqual(addresses)
    const clients = [1, 2].map((i) => readPublicKey(join(out, `client-${i}.pem`)))
    expect([...group.clients]).toEqual(clients)
  })

  it.each([
    ["--clients", "any"],
    ["--security", "plaintext"]
  ])("creates no client key for a group that is opened by %s %s", (...args) => {
    expect(make(...args).stdout).toContain("open to any client")
    expect(readGroup(out).clients).toBe("any")
    expect(readdirSync(out)).toHaveLength(5)
  })

  it.each([
    [["--faults", "crash"], new Set()],
    [["--faults", "crash", "--security", "plaintext"], undefined],
    [["--faults", "byzantine"], undefined]
  ])("adds an operators list only to an encrypted crash-tolerant group: %j", (args, operators) => {
    expect(make(...args).code).toBe(0)
    expect(readGroup(out).operators).toEqual(operators)
  })

  it("prints the files and public keys as JSON with --json", () => {
    const report = JSON.parse(make("--json").stdout)
    expect(report.group).toBe(join(out, "group.json"))
    expect(report.keys[1]).toEqual({
      owner: "node 2",
      file: join(out, "node-2.pem"),
      publicKey: toHex(readGroup(out).keys.get(2)!)
    })
  })

  it("creates no data directory if one of them is in use", () => {
    const make = (...flags: Array<string>) => runKeygen([...flags, "--json"])
    const { publicKey } = JSON.parse(make("--data-dir", join(out, "data-3")).stdout)
    mkdirSync(join(out, "data-1"))
    const { stderr } = make("--group=a", "--nodes=4", "--durable", "--out", out)
    expect(stderr).toMatch(
      /data-3: cannot initialize the data directory: .*; no files were created/
    )
    const files = ["data-1", "data-3", "data-3/epochs", "data-3/key.pem"]
    expect(readdirSync(out, { recursive: true }).sort()).toEqual(files)
    expect(readPublicKey(join(out, "data-3/key.pem"))).toBe(publicKey)
    expect(mode(join(out, "data-3/key.pem"))).toBe(0o600)
  })

  it("creates no files if one of them already exists", () => {
    mkdirSync(out)
    const taken = join(out, "node-3.pem")
    writeFileSync(taken, "precious")
    const { code, stderr } = make()
    expect(code).toBe(1)
    const what = "the file already exists; no files were created; use a different path"
    expect(stderr).toBe(`failed to write ${taken}: ${what}\n`)
    expect(readFileSync(taken, "utf8")).toBe("precious")
    expect(readdirSync(out)).toEqual(["node-3.pem"])
  })

  it("fails with a one-line error if the output path is a file", () => {
    writeFileSync(out, "a file")
    expect(make()).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/^.+\n$/)
    })
    rmSync(out)
    expect(existsSync(out)).toBe(false)
  })

  it.each([
    ["an invalid name", ["--group", "a b", "--nodes", "4"], /"group": invalid group name "a b"/],
    [
      "an invalid address",
      ["--group", "demo", "--nodes", "1", "--f", "0", "--address", "x"],
      /invalid address/
    ],
    ["too few nodes", ["--group", "demo", "--nodes", "3"], /too few nodes \(3\).*--faults crash/],
    ["an unknown fault model", [...GROUP, "--faults", "lazy"], /invalid fault model "lazy"/],
    ["an unknown security level", [...GROUP, "--security", "mac"], /invalid security level "mac"/]
  ])("exits with code 1 and creates no directory for %s", (_what, args, line) => {
    const { code, stderr } = runKeygen([...args, "--out", out])
    expect([code, existsSync(out)]).toEqual([1, false])
    expect(stderr).toMatch(line)
    expect(stderr.trimEnd()).not.toContain("\n")
  })
})

describe("quorate keygen --from", () => {
  const quorum = { needed: 3, of: [1, 2, 3, 7] }
  const config = {
    group: "bank",
    epoch: 2,
    faults: "byzantine",
    durable: true,
    learners: { red: { quorum } },
    agree: [{ learners: ["red"], while: quorum }],
    nodes: [1, 2, 3, 7].map((id) => ({ id, address: `10.0.0.${id}:7001`, tls: id === 7 }))
  }
  const from = (value: unknown, ...more: ReadonlyArray<string>) => {
    const file = join(root, `from-${count}.json`)
    writeFileSync(file, JSON.stringify(value))
    return runKeygen(["--from", file, "--out", out, ...more])
  }

  it("adds keys and preserves the rest of the group file", () => {
    const { code, stdout } = from(config)
    expect([code, stdout]).toEqual([0, expect.stringContaining(" 4 nodes with learners red, ")])
    const made = JSON.parse(readFileSync(join(out, "group.json"), "utf8"))
    const nodes = config.nodes.map((node) => {
      return { ...node, key: readPublicKey(join(out, `data-${node.id}/key.pem`)) }
    })
    expect(made).toEqual({ ...config, clients: [readPublicKey(join(out, "client.pem"))], nodes })
    expect(readGroup(out).keys.size).toBe(4)
    expect(readdirSync(out)).toHaveLength(6)
  })

  it.each([
    ["no operators", undefined],
    ["an operator", [generateKey().publicKey]]
  ])("keeps or adds the operators list if a crash-tolerant group has %s", (_what, operators) => {
    const group = { group: "kv", faults: "crash", durable: true, operators, nodes: config.nodes }
    expect(from(group)).toMatchObject({ code: 0, stderr: "" })
    expect(readGroup(out).operators).toEqual(new Set(operators))
  })

  it.each([
    [
      "a path to the installed package",
      true,
      "old.json",
      "../node_modules/quorate/gen/group.schema.json"
    ],
    ["nothing if the package is not installed", false, "old.json", undefined],
    ["the URL that it had", true, "https://example.com/s.json", "https://example.com/s.json"]
  ])("sets the schema reference to %s", (_what, isInstalled, $schema, expected) => {
    if (isInstalled) {
      mkdirSync(join(out, "node_modules/quorate/gen"), { recursive: true })
      writeFileSync(join(out, "node_modules/quorate/gen/group.schema.json"), "{}")
    }
    out = join(out, "keys")
    mkdirSync(dirname(out), { recursive: true })
    expect(from({ ...config, $schema })).toMatchObject({ code: 0, stderr: "" })
    expect(JSON.parse(readFileSync(join(out, "group.json"), "utf8")).$schema).toBe(expected)
  })

  it("writes the next epoch's group file, with a new node, for --replace", () => {
    from(config)
    const [file, next] = [join(out, "group.json"), join(out, "next")]
    const replace = (node: string) => runKeygen(["--from", file, "--replace", node, "--out", next])
    expect(replace("4")).toMatchObject({
      code: 1,
      stderr: expect.stringContaining("unknown node 4")
    })
    expect(replace("2")).toMatchObject({
      code: 0,
      stdout: expect.stringContaining("replaces node 2")
    })
    const made = JSON.parse(readFileSync(join(next, "group.json"), "utf8"))
    const key = readPublicKey(join(next, "data-8/key.pem"))
    expect(made.epoch).toBe(3)
    expect(made.nodes.at(-1)).toEqual({ id: 8, address: "10.0.0.2:7001", tls: false, key })
    expect(JSON.stringify(made.learners)).toBe(JSON.stringify(config.learners).replaceAll("2", "8"))
    expect(readGroup(next).system.members).toEqual([1, 3, 7, 8])
  })

  it.each([
    [
      "a file that already has keys",
      { ...config, nodes: [{ id: 1, key: "a" }] },
      /: the nodes already have keys; /
    ],
    [
      "a file without nodes",
      { ...config, nodes: undefined },
      /json: missing key "nodes"; expected/
    ],
    ["an invalid node", { ...config, nodes: [null] }, /json: nodes\[0\]: null is not an object; /],
    ["a file that is not a group file", [], /json: \[\] is not an object; expected/],
    ["an invalid group", { ...config, f: 1 }, /json: "f": not allowed in a group with learners, /]
  ])("exits with code 1 and creates no directory for %s", (_what, value, line) => {
    const { code, stderr } = from(value)
    expect([code, existsSync(out)]).toEqual([1, false])
    expect(stderr).toMatch(line)
    expect(from(config, "--durable")).toMatchObject({
      code: 2,
      stderr: expect.stringContaining("--from cannot be combined with --durable; ")
    })
    const missing = runKeygen(["--from", join(root, "missing.json"), "--out", out])
    expect(missing).toMatchObject({ code: 1, stderr: expect.stringContaining("failed to read") })
  })
})

describe("quorate keygen --key", () => {
  it("writes one private key and prints its public key", () => {
    mkdirSync(out)
    const file = join(out, "client.pem")
    const { code, stdout } = runKeygen(["--key", file])
    expect([code, stdout]).toEqual([0, `${readPublicKey(file)}\n`])
    expect(mode(file)).toBe(0o600)
    const again = runKeygen(["--key", file, "--json"])
    expect(again).toMatchObject({ code: 1, stderr: expect.stringContaining("already exists") })
    const other = join(out, "other.pem")
    const report = JSON.parse(runKeygen(["--key", other, "--json"]).stdout)
    expect(report).toEqual({ file: other, publicKey: readPublicKey(other) })
  })
})

describe("quorate keygen with invalid arguments", () => {
  it.each([
    [[]],
    [["--group", "demo"]],
    [["--colour"]],
    [["demo"]],
    [["--key"]],
    [["--key", "x.pem", "--nodes", "4"]],
    [[...GROUP, "--out", "x", "--address", "127.0.0.1:1"]],
    ...["0", "-1", "1.5", "x", "", "1025", "99999999"].map((nodes) => [
      ["--group", "demo", "--nodes", nodes, "--out", "x"]
    ])
  ])("exits with code 2 and suggests --help for %j", (args) => {
    const { code, stderr } = runKeygen(args)
    expect(code).toBe(2)
    expect(stderr).toMatch(/^.+; try --help\n$/)
    expect(existsSync("x") || existsSync("x.pem")).toBe(false)
  })
})

describe("the quorate executable", () => {
  const MAIN = getProgramArgs("cli/main.ts")
  it("runs keygen, prints help and rejects an unknown subcommand", async () => {
    const output = await execute(process.execPath, [...MAIN, "keygen", ...GROUP, "--out", out])
    expect(output).toContain("private key of node 4")
    expect(readGroup(out).keys.size).toBe(4)
    expect(await execute(process.execPath, [...MAIN, "--help"])).toContain("quorate keygen")
    const { stdout } = runKeygen(["--help"])
    expect(await execute(process.execPath, [...MAIN, "keygen", "--help"])).toBe(stdout)
    const again = await new Program(process.execPath, [...MAIN, "keygen", ...GROUP, "--out", out])
      .ended
    expect(again).toMatchObject({ code: 1, stdout: "" })
    const unknown = await new Program(process.execPath, [...MAIN, "sing"]).ended
    const stderr = 'Unknown subcommand "sing" for "quorate"; try --help\n'
    expect(unknown).toMatchObject({ code: 2, stdout: "", stderr })
  })
})

describe("quorate keygen --protocol", () => {
  const MINIMMIT = "examples/minimmit/counter.ts"
  const derive = (protocol: string, ...more: ReadonlyArray<string>) =>
    runQuorate([
      "keygen",
      "--group",
      "demo",
      "--protocol",
      join(ROOT, protocol),
      "--out",
      out,
      ...more
    ])

  it.each([
    [MINIMMIT, [], { size: 6, faults: 1, durable: true, hasCoins: false }],
    [MINIMMIT, ["--nodes", "10"], { size: 10, faults: 1, durable: true, hasCoins: false }],
    [MINIMMIT, ["--f", "2"], { size: 11, faults: 2, durable: true, hasCoins: false }],
    ["apps/blocks/index.ts#CoinNode", [], { size: 4, faults: 1, durable: false, hasCoins: true }]
  ])("derives the group of %s with %j", async (protocol, flags, expected) => {
    expect(await derive(protocol, ...flags)).toMatchObject({ code: 0 })
    const { system, durable, thresholdKeys } = readGroup(out)
    expect({ ...system, durable, hasCoins: thresholdKeys !== undefined }).toMatchObject(expected)
  })

  it("only checks a group file that already has keys", async () => {
    await derive(MINIMMIT)
    const check = (protocol: string) =>
      runQuorate(["keygen", "--protocol", join(ROOT, protocol), "--from", join(out, "group.json")])
    expect((await check(MINIMMIT)).stdout).toContain("meets the requirements")
    expect((await check("apps/blocks/coin.ts")).stderr).toContain("requires threshold keys")
  })

  it.each([
    [MINIMMIT, ["--nodes", "4"], "needs 6 nodes for f = 1, but the group has 4"],
    [MINIMMIT, ["--faults", "crash"], "is designed for byzantine faults"],
    ["apps/blocks/index.ts", [], "index.ts#AvidNode or"],
    ["apps/blocks/merkle.ts", [], "exports no protocol"]
  ])("rejects %s with %j, and writes nothing", async (protocol, flags, problem) => {
    const stderr = expect.stringContaining(problem)
    expect(await derive(protocol, ...flags)).toMatchObject({ code: 1, stderr })
    expect(existsSync(out)).toBe(false)
  })
})
