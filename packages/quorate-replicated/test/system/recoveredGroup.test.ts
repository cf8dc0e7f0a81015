/**
 * Members that `quorate-replicated recover` left behind come back with commands that the recovered
 * group lacks. Only one group continues and no data is deleted, regardless of which member dials.
 */
import { join } from "node:path"
import { assert, describe, it, onTestFinished } from "vitest"
import { eventually } from "../../../../test/support/eventually.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import { replicated } from "../../src/index.ts"
import { runRecover } from "../support/cli.ts"

const shop = replicated({
  name: "shop",
  state: () => ({ seats: {} as Record<string, string> }),
  commands: {
    book: ({ seats }, { seat, user }: { seat: string; user: string }) => (seats[seat] ??= user)
  }
})
type Shop = Awaited<ReturnType<typeof shop.start>>

/** Three replicas, of which replica `alone` misses a command and is then recovered on its own. */
class SplitCluster {
  readonly others: ReadonlyArray<number>
  readonly lines: Array<string> = []
  private readonly alone: number
  private readonly folder = makeTempDir()
  private readonly nodes: ReadonlyArray<string>

  private constructor(alone: number, ports: ReadonlyArray<number>) {
    this.alone = alone
    this.others = [1, 2, 3].filter((self) => self !== alone)
    this.nodes = ports.map((port) => `127.0.0.1:${port}`)
  }

  static async make(alone: number): Promise<SplitCluster> {
    const parted = new SplitCluster(alone, await findFreePorts(3))
    const all = await Promise.all([1, 2, 3].map((self) => parted.start(self)))
    await all[alone - 1]!.commands.book({ seat: "1", user: "ann" })
    await all[alone - 1]!.stop()
    await all[parted.others[0]! - 1]!.commands.book({ seat: "2", user: "ann" })
    await Promise.all(all.map((one) => one.stop()))
    parted.recover(parted.data(alone), parted.data("left"))
    return parted
  }

  data(name: number | string): string {
    return join(this.folder, `${name}`)
  }
  recover(data: string, out: string, ...more: ReadonlyArray<string>): void {
    const { code, stderr } = runRecover(["--data-dir", data, "--out", out, ...more])
    assert.strictEqual(code, 0, stderr)
  }
  async start(id: number, dataDir = this.data(id), nodes = this.nodes): Promise<Shop> {
    const logger = logTo(this.lines)
    const one = await shop.start({ nodes, id, dataDir, logger })
    onTestFinished(() => one.stop())
    return one
  }
  /** Starts the replica that was recovered on its own. */
  left(): Promise<Shop> {
    return this.start(this.alone, this.data("left"))
  }

  /** Checks that both sides logged their indexes, and that the quarantined data is readable. */
  async check(left: Shop): Promise<void> {
    assert.strictEqual(await left.commands.book({ seat: "2", user: "bob" }), "bob")
    for (const self of this.others) {
      const aside = join(this.data(self), `${self}`, "quarantined-epochs")
      const wasLogged = (pattern: RegExp) => this.lines.some((line) => pattern.test(line))
      const back = `reconnected: node ${self} .* reached index \\d+, .* recovered from index \\d+`
      await eventually(() => assert.isTrue(wasLogged(new RegExp(back)), this.lines.join("\n")))
      const gone = `from index \\d+\\) .* was at index \\d+; its data was moved to ${aside}`
      assert.isTrue(wasLogged(new RegExp(gone)), this.lines.join("\n"))
      const empty = runRecover(["--data-dir", this.data(self), "--out", this.data("none")])
      assert.include(empty.stderr, `has been quarantined; pass --data-dir ${aside}`)
      const [port] = await findFreePorts(1)
      const [address, copy] = [`127.0.0.1:${port}`, this.data(`copy-${self}`)]
      this.recover(aside, copy, "--address", address)
      const reader = await this.start(1, copy, [address])
      assert.deepEqual(reader.state.seats["2"], "ann")
    }
  }
}

describe.each([1, 3])("a group recovered from replica %i alone", (alone) => {
  it("quarantines returning replicas, and then admits them as new members", async () => {
    const parted = await SplitCluster.make(alone)
    const left = await parted.left()
    const back = await Promise.allSettled(parted.others.map((self) => parted.start(self)))
    for (const one of back)
      assert.match(`${one.status} ${String((one as any).reason)}`, /^rejected .*data quarantined/)
    await parted.check(left)
    // A quarantined replica waits to join the group, like a replica with an empty disk.
    await left.stop()
    const waiting = parted.start(parted.others[0]!)
    await parted.left()
    const again = await waiting
    assert.strictEqual(await again.commands.book({ seat: "2", user: "cyd" }), "bob")
  })

  it("stops the old replicas if they resumed serving before it started", async () => {
    const parted = await SplitCluster.make(alone)
    const back = await Promise.all(parted.others.map((self) => parted.start(self)))
    assert.strictEqual(await back[0]!.commands.book({ seat: "3", user: "ann" }), "ann")
    const left = await parted.left()
    for (const one of back) {
      const why = await one.stopped.then(() => "", String)
      assert.match(why, /data quarantined/)
      // Stopping the replica releases the lock on its data directory.
      await one.stop()
    }
    await parted.check(left)
  })
})

it("a copy recovered at a different address does not affect the original group", async () => {
  const parted = await SplitCluster.make(3)
  const nodes = await Promise.all([1, 2, 3].map((self) => parted.start(self)))
  await nodes[2]!.stop()
  const [port] = await findFreePorts(1)
  const address = `127.0.0.1:${port}`
  parted.recover(parted.data(3), parted.data("copy"), "--address", address)
  const copy = await parted.start(1, parted.data("copy"), [address])
  assert.strictEqual(copy.state.seats["1"], "ann")
  await copy.commands.book({ seat: "9", user: "bob" })
  for (let i = 0; i < 20; i++) await nodes[0]!.commands.book({ seat: `${i}`, user: "eve" })
  assert.strictEqual(nodes[0]!.state.seats["9"], "eve")
})
