/** Threshold-signed phases with real keys: `quorate keygen`, `quorate/bls` and sockets. */
import { appendFileSync, readFileSync, statSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { Effect, Layer } from "effect"
import { Bls } from "quorate/bls"
import { expect, it } from "vitest"
import { toHex } from "../../src/base/bytes.ts"
import { type GroupConfig, type ParsedGroup, parseGroup } from "../../src/group/Group.ts"
import { toEpochPlan, toGroupConfig } from "../../src/group/groupPlan.ts"
import * as NodeGroup from "../../src/platform-node/NodeGroup.ts"
import * as Proof from "../../src/protocol/Proof.ts"
import * as Quorum from "../../src/quorum/Policy.ts"
import type { Reconfigurator } from "../../src/runtime/host/Reconfigurator.ts"
import * as Replica from "../../src/runtime/host/Replica.ts"
import { runQuorate } from "../support/cli.ts"
import type { Outcome } from "../support/golden/ts/coin/v1/coin_pb.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { Coin, CoinNode, TOSS } from "../support/protocols/coinProtocol.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** Runs `quorate keygen --threshold-keys` on a copy of the group file, and returns its output. */
const deal = async (group: SocketGroup, name: string, change: Partial<GroupConfig> = {}) => {
  const out = join(group.folder, name)
  const from = group.copyGroupFile(change)
  const { stderr } = await runQuorate(["keygen", "--from", from, "--threshold-keys", "--out", out])
  expect(stderr).toBe("")
  const config: GroupConfig = JSON.parse(readFileSync(join(out, "group.json"), "utf8"))
  /** Appends a node's new share to the file next to its private key. */
  const install = (id: number): void => {
    const share = join(out, `node-${id}.share`)
    expect(statSync(share).mode & 0o777).toBe(0o600)
    appendFileSync(join(group.dataDir(id), "key.share"), readFileSync(share), { mode: 0o600 })
  }
  return { config, install }
}

it("a group tosses a verifiable coin, across a restart and a change of keys", async () => {
  const group = await SocketGroup.make({ ...BYZANTINE, keys: true, durable: true, clients: "any" })
  await expect(group.deploy(1, CoinNode)).rejects.toThrow(/has no "thresholdKeys"; deal keys/)
  const first = await deal(group, "first")
  group.update(first.config)
  await expect(group.deploy(1, CoinNode)).rejects.toThrow(/has no key share for epoch 1; append/)
  group.ids.forEach(first.install)
  await expect(group.deploy(1, CoinNode)).rejects.toThrow(/provide Bls.layer from "quorate\/bls"/)

  const bls = await group.makeRuntime(Bls.layer).runPromise(Effect.context())
  const nodes = new Map<number, Reconfigurator>()
  const start = (id: number) => {
    const member = NodeGroup.layerMember(group.groupFile, id, {
      dataDir: group.dataDir(id),
      onStart: (node) => nodes.set(id, node)
    })
    return group.run(
      id,
      Layer.provide(Replica.layer(CoinNode), [member, Layer.succeedContext(bls)])
    )
  }
  const flip = () => {
    const policy = Quorum.matching((outcome: Outcome) => outcome.coin)
    const client = Layer.provide(Coin.layer, NodeGroup.layerFile(group.groupFile))
    return Effect.runPromise(
      Effect.provide(
        Coin.use((coin) => coin.flip({}, { policy })),
        client
      )
    )
  }
  const shareFile = join(group.dataDir(1), "key.share")
  const intact = readFileSync(shareFile, "utf8")
  const corrupt = intact.replace(/.\n$/, (end) => (end === "0\n" ? "1\n" : "0\n"))
  // The share of a later epoch must also be rejected now, before the node depends on it.
  const forLaterEpoch = corrupt.replace(/^\w+/, first.config.thresholdKeys!.publicKey)
  for (const text of [corrupt, intact + forLaterEpoch]) {
    writeFileSync(shareFile, text)
    await expect(start(1)).rejects.toThrow(/corrupt key share: .* public share [0-9a-f]{16}/)
  }
  writeFileSync(shareFile, intact)
  await Promise.all(group.ids.map(start))
  const before = await flip()

  const verify = await Bls.makeVerify()
  const check = (
    certificate: Proof.Certificate,
    options?: Partial<Parameters<typeof Proof.verifyCertificate>[2]>
  ) => {
    const verdict = Proof.verifyCertificate(group.parsed, certificate, {
      verify,
      method: TOSS,
      ...options
    })
    return verdict.isValid || verdict.reason
  }
  const certificate = before.certificate!
  expect(certificate.thresholdSignature).toHaveLength(48)
  expect(check(certificate)).toBe(true)
  expect(check({ ...certificate, round: 1 })).toBe("invalid threshold signature")
  const votes = [{ author: 1, signature: new Uint8Array(64) }]
  expect(check({ ...certificate, votes })).toBe("invalid threshold signature")
  expect(check(certificate, { quorum: ({ all }) => all })).toMatch(/only the default quorum/)

  const second = await deal(group, "second", { epoch: 2 })
  const refused = nodes.get(1)!.change(second.config)
  await expect(Effect.runPromise(refused)).rejects.toThrow(/has no key share for epoch 2/)
  group.ids.forEach(second.install)
  await Promise.all(group.ids.map(start))
  await Promise.all(
    [...nodes.values()].map((node) => Effect.runPromise(node.change(second.config)))
  )
  group.update(second.config)
  const after = await flip()
  expect(toHex(after.coin)).not.toBe(toHex(before.coin))
  expect([check(after.certificate!), check(certificate)]).toEqual([
    true,
    "invalid threshold signature"
  ])
})

it("a group file's threshold keys must match its nodes and quorum", async () => {
  const group = await SocketGroup.make({ ...BYZANTINE, keys: true })
  const { config } = await deal(group, "keys")
  const parse = (change: Partial<GroupConfig>) => parseGroup({ ...config, ...change }, "g.json")
  const { nodes } = config
  const renamed = nodes.map((node) => ({ ...node, id: node.id + 1 }))
  const weighted = nodes.map((node) => ({ ...node, weight: 2 }))
  expect(`${parse({ nodes: renamed })}`).toContain("the public shares do not match the node IDs")
  expect(`${parse({ nodes: weighted })}`).toContain("threshold signatures do not support weights")
  const thresholdKeys = { ...config.thresholdKeys!, threshold: 2 }
  expect(`${parse({ thresholdKeys })}`).toContain("the threshold is 2, but a quorum has 3 nodes")
  const parsed = parse({}) as ParsedGroup
  expect(parsed.digest).not.toEqual(group.parsed.digest)
  expect(toGroupConfig(toEpochPlan(parsed)).thresholdKeys).toEqual(config.thresholdKeys)
})

it("quorate keygen deals shares for a new group, and again when it replaces a node", async () => {
  const { folder } = await SocketGroup.make()
  const [keys, next] = [join(folder, "keys"), join(folder, "next")]
  const keygen = async (...flags: ReadonlyArray<string>) => {
    const { shares } = JSON.parse((await runQuorate(["keygen", "--json", ...flags])).stdout)
    return shares.map(({ id }: { id: number }) => id)
  }
  expect(await keygen("--group", "g", "--nodes", "4", "--threshold-keys", "--out", keys)).toEqual([
    1, 2, 3, 4
  ])
  const from = join(keys, "group.json")
  expect(await keygen("--from", from, "--replace", "2", "--out", next)).toEqual([1, 3, 4, 5])
})
