/**
 * Runs apps/pbft as processes with Byzantine and crash faults. Every acknowledged payment must be
 * durable and must execute exactly once.
 */
import { readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { assert, it } from "vitest"
import { WINDOW } from "../../../apps/pbft/checkpoints.ts"
import { eventually } from "../../support/eventually.ts"
import { PbftCluster, writePbftGroup } from "../../support/processes/pbftCluster.ts"
import { Payers } from "../../support/processes/pbftPayers.ts"
import { makeTempDir, runSource } from "../../support/processes/program.ts"
import { readInstalledSnapshots } from "../../support/storage/installedSnapshots.ts"

it("PBFT executes payments exactly once despite an equivocating primary and crashes", async () => {
  const cluster = await PbftCluster.make()
  await cluster.startWithAttacker("equivocate")
  const payers = new Payers(cluster)
  await payers.more(30)
  const { primary } = await cluster.status(4)
  assert.notStrictEqual(primary, 1)
  await cluster.kill(1)
  await cluster.start(1)
  await cluster.caughtUp()

  await payers.more(30)
  await cluster.kill((await cluster.status(4)).primary)
  console.info(`The primary was killed: ${await payers.more(30)}`)

  await cluster.killAll()
  await cluster.startAll()
  await payers.more(30)
  await cluster.caughtUp()
  await payers.stop()
})

it("an empty PBFT replica catches up by state transfer under load", async () => {
  const cluster = await PbftCluster.make()
  await Promise.all([1, 2, 3].map((id) => cluster.start(id)))
  const payers = new Payers(cluster)
  // Wait until the others are more than a window ahead, so that node 4 needs a state transfer.
  await eventually(async () => (await cluster.status(1)).stable > WINDOW, 100)
  await cluster.start(4)
  await cluster.caughtUp()
  // With node 3 down, every quorum includes node 4.
  await cluster.kill(3)
  await payers.more(30)
  await payers.stop()
  await cluster.kill(4)
  const installed = readInstalledSnapshots(cluster.dataDir(4), 'node 4 of group "pbft"')
  assert.isAbove(installed[0]!, WINDOW)
})

const SERVE = "serve --group group.json --id"

it.each([
  ["frob", /^Unknown subcommand "frob" for "pbft"; try --help$/],
  [
    `${SERVE} 5 --data-dir data-1`,
    /group\.json: unknown node 5 in group "pbft"; expected one of 1, 2, /
  ],
  [
    `${SERVE} 1 --data-dir data-2`,
    /data-2\/key\.pem: key mismatch: this is the key of node 2; use the key and .* of node 1/
  ],
  [
    `${SERVE} 1 --data-dir data-1 --app toString`,
    /--app: "toString"\. Expected: "ledger" \| "store"/
  ],
  [
    "shell --group group.json --key group.json",
    /group\.json: invalid key file: .*; generate a key with /
  ],
  ["status --group none.json", /none\.json: .*; check the path of the group file$/]
])("the CLI rejects 'pbft %s' with a one-line error", async (args, line) => {
  const cwd = makeTempDir()
  writePbftGroup(cwd, ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003", "127.0.0.1:7004"])
  const files = readdirSync(cwd)
  const { code, stdout, stderr } = await runSource("apps/pbft/cli/main.ts", args.split(" "), {
    cwd
  }).ended
  assert.match(stderr, /^[^\n]+\n$/)
  assert.match(stderr.trimEnd(), line)
  assert.strictEqual(stdout, "")
  assert.include([1, 2], code)
  assert.deepEqual(readdirSync(cwd), files)
})

it("the PBFT demo reports both view changes and writes its trace viewer page", async () => {
  const folder = makeTempDir()
  const { code, stdout, stderr } = await runSource("apps/pbft/cli/demo.ts", [], {
    env: { TMPDIR: folder }
  }).ended
  assert.strictEqual(code, 0, stdout + stderr)
  const [attack, crash] = stdout.split(/Killing node \d, the primary/) as [string, string]
  assert.match(attack, /View change: node 2 replaced node 1 as the primary in view 1\.$/m)
  assert.match(attack, /Evidence: node 1 \S+ proposed different batches for slot \d+ in view 0 /)
  const [, killed] = /Killing node (\d)/.exec(stdout)!
  assert.match(crash, new RegExp(`View change: node \\d replaced node ${killed} as the primary`))
  for (const part of [attack, crash])
    assert.match(part, /Reason: requests timed out \(reported by nodes? \d/)
  assert.match(stdout, /: none were created or lost\.$/m)
  assert.deepEqual(readdirSync(folder), ["pbft-view-change.html"])
  assert.include(readFileSync(join(folder, "pbft-view-change.html"), "utf8"), "NewView")
})
