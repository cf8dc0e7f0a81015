/** How `NodeGroup` loads key files, and how it validates listen addresses, learners and limits. */
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Effect, Layer } from "effect"
import { afterAll, describe, expect, it } from "vitest"
import { toHex } from "../../src/base/bytes.ts"
import { Group } from "../../src/group/Group.ts"
import { isTooPermissive } from "../../src/platform-node/files/readText.ts"
import * as NodeGroup from "../../src/platform-node/NodeGroup.ts"
import { Member } from "../../src/runtime/host/Member.ts"
import { Transport } from "../../src/runtime/transport/Transport.ts"
import { runKeygen } from "../support/cli.ts"
import { RED_AND_BLUE } from "../support/hetpaxos/learners.ts"

const folder = mkdtempSync(join(tmpdir(), "quorate-keys-"))
afterAll(() => rmSync(folder, { recursive: true, force: true }))
const args = ["--group", "demo", "--nodes", "1", "--f", "0", "--clients", "1", "--out", folder]
const made = JSON.parse(runKeygen([...args, "--json"]).stdout)
const [node, client] = made.keys as ReadonlyArray<{ file: string; publicKey: string }>

const plaintext = join(folder, "plaintext.json")
const nodes = [{ id: 1, address: "127.0.0.1:7001" }]
writeFileSync(
  plaintext,
  JSON.stringify({ group: "demo", faults: "crash", f: 0, durable: false, nodes })
)

const clientKey = (options?: NodeGroup.FileOptions, file = made.group): Promise<string> =>
  Effect.runPromise(
    Transport.use((transport) => Effect.succeed(toHex(transport.makeKey!().publicKey))).pipe(
      Effect.provide(NodeGroup.layerFile(file, options))
    )
  )
const getRejection = (
  layer: Layer.Layer<never, Error> | Layer.Layer<any, Error>
): Promise<string> =>
  Effect.runPromise(Effect.flip(Effect.scoped(Layer.build(layer)))).then(({ message }) => message)

describe("a client's key", () => {
  it("is loaded from the key file, or generated anew if none is given", async () => {
    expect(await clientKey({ key: client!.file })).toBe(client!.publicKey)
    expect(await clientKey()).not.toBe(await clientKey())
  })

  it("fails to load, with a hint, if the file is missing or contains no key", async () => {
    const missing = join(folder, "missing.pem")
    const line = await getRejection(NodeGroup.layerFile(made.group, { key: missing }))
    expect(line).toMatch(/missing\.pem: failed to read the file: .*ENOENT.*; check .* private key/)
    const wrong = await getRejection(NodeGroup.layerFile(made.group, { key: made.group }))
    expect(wrong).toMatch(
      /Ed25519 private key in PEM format; generate a key with npx quorate keygen$/
    )
  })

  it("is rejected if other users can read its file", async () => {
    chmodSync(client!.file, 0o644)
    const line = await getRejection(NodeGroup.layerFile(made.group, { key: client!.file }))
    expect(line).toMatch(
      /client-1\.pem: .* is accessible to other users \(mode 644\); run chmod 6[04]0 /
    )
    chmodSync(client!.file, 0o600)
    expect(await clientKey({ key: client!.file })).toBe(client!.publicKey)
  })

  it("may be group-readable if root owns it, as in a Kubernetes Secret", () => {
    const shared = (uid: number) =>
      [0o400, 0o600, 0o440, 0o640, 0o660, 0o604, 0o601].filter((mode) =>
        isTooPermissive({ mode, uid })
      )
    expect(shared(1000)).toEqual([0o440, 0o640, 0o660, 0o604, 0o601])
    expect(shared(0)).toEqual([0o660, 0o604, 0o601])
  })
})

it("NodeGroup accepts a byte order mark, but rejects a UTF-16 group file", async () => {
  const marked = (file: string): string => {
    writeFileSync(`${file}.marked`, `\uFEFF${readFileSync(file, "utf8")}`, { mode: 0o600 })
    return `${file}.marked`
  }
  const options = { key: marked(client!.file) }
  expect(await clientKey(options, marked(made.group))).toBe(client!.publicKey)
  const wide = join(folder, "wide.json")
  writeFileSync(wide, `\uFEFF${readFileSync(made.group, "utf8")}`, "utf16le")
  const line = await getRejection(NodeGroup.layerFile(wide))
  expect(line).toBe(`${wide}: invalid UTF-8; save the file as UTF-8`)
})

describe("a node", () => {
  it("loads its key file and rejects a key that does not match the group file", async () => {
    const key = await Effect.runPromise(
      Member.use((member) => Effect.succeed(toHex(member.signer!.publicKey))).pipe(
        Effect.provide(NodeGroup.layerMember(made.group, 1, { key: node!.file })),
        Effect.scoped
      )
    )
    expect(key).toBe(node!.publicKey)
    const line = await getRejection(NodeGroup.layerMember(made.group, 1, { key: client!.file }))
    expect(line).toContain(
      `the group file has key ${node!.publicKey} for node 1; use node 1's key file`
    )
  })

  it("refuses to listen on a public address if links default to plaintext", async () => {
    const listen = "0.0.0.0:7001"
    const line = await getRejection(NodeGroup.layerMember(plaintext, 1, { listen }))
    const expected = /0\.0\.0\.0:7001 is reachable from other machines, .*; set "security" to /
    expect(line).toMatch(expected)
    const host = NodeGroup.layerHost({ listen })
    const shared = NodeGroup.layerMember(plaintext, 1).pipe(Layer.provide(host))
    expect(await getRejection(shared)).toMatch(expected)
  })
})

describe("a group with learners", () => {
  const viewIn = (layer: Layer.Layer<Group | Transport, Error>) =>
    Effect.runPromise(
      Group.use(({ system }) => Effect.succeed(system.learner)).pipe(
        Effect.provide(layer),
        Effect.scoped
      )
    )

  it("gives a client the requested learner, and a node the first that lists it", async () => {
    expect(await viewIn(NodeGroup.layer(RED_AND_BLUE))).toBe("red")
    expect(await viewIn(NodeGroup.layer(RED_AND_BLUE, { learner: "blue" }))).toBe("blue")
    expect(await viewIn(NodeGroup.layerMember(RED_AND_BLUE, 5))).toBe("blue")
  })

  it("rejects an unknown learner with a one-line error", async () => {
    const learner = "green"
    const line = 'group: unknown learner "green" in group "payments"; expected one of red, blue'
    expect(await getRejection(NodeGroup.layer(RED_AND_BLUE, { learner }))).toBe(line)
    expect(await getRejection(NodeGroup.layerFile(plaintext, { learner }))).toBe(
      `${plaintext}: unknown learner "green" in group "demo"; ` +
        'omit "learner", because the group has no learners'
    )
  })
})

it("a node applies the configured limits, and rejects inconsistent ones", async () => {
  const limits = { logBytesMax: 4_294_967_296, clientLinksMax: 100 }
  const member = NodeGroup.layerMember(plaintext, 1, { limits })
  const set = await Effect.runPromise(Effect.provide(Member.use(Effect.succeed), member))
  expect(set.limits).toEqual(limits)
  const wrong = NodeGroup.layerMember(plaintext, 1, { limits: { sentLogBytesMax: 1_000 } })
  expect(await getRejection(wrong)).toMatch(
    /the limits violate a constraint: sentLogBytesMax must be .*; adjust the related limits/
  )
  const slow = NodeGroup.layerMember(plaintext, 1, { limits: { workPerTick: 500 } })
  expect(await getRejection(slow)).toMatch(/workPerTick is below 5000; raise it/)
})
