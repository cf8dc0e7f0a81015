import { createHash } from "node:crypto"
import { existsSync, readdirSync, truncateSync } from "node:fs"
import { join } from "node:path"
import { Table } from "quorate"
import { replicated } from "quorate-replicated"
import { expect, it, onTestFinished } from "vitest"
import * as Backup from "../../../../src/platform-node/Backup.ts"
import { encodePieces } from "../../../../src/state/stateCodec.ts"
import { eventually } from "../../../../test/support/eventually.ts"
import {
  findFreePorts,
  makeTempDir,
  runMeasured,
  runSource
} from "../../../../test/support/processes/program.ts"
import { CLI, runCommand } from "../support/cli.ts"

const ENTRIES = 1_000
const ENTRY_BYTES = 100_000
/**
 * A CLI command needs about 200 MiB with an empty state, and up to twice that if garbage collection
 * runs late. Loading the whole state into memory took at least four times the state's size.
 */
const MIB_MAX = 400

const papers = replicated({
  name: "papers",
  state: () => ({ papers: new Table<string>(), last: "" }),
  commands: { add: (state, text: string) => void (state.last = text) }
})

/** Writes a backup in the format that a replica produces. */
const writeBackup = async (file: string, address: string): Promise<void> => {
  const state = { papers: new Table<string>(), last: "" }
  for (let i = 0; i < ENTRIES; i++)
    state.papers.set(`paper-${i}`, String.fromCharCode(97 + (i % 26)).repeat(ENTRY_BYTES))
  const about = { name: "papers", version: 1, index: 7, timeMs: 1, addresses: [address] }
  await Backup.writeStream(file, { ...about, stateBytesMax: 2 ** 28 }, encodePieces(state))
}

const hashContents = (file: string): string => {
  const digest = createHash("sha256")
  for (const piece of Backup.open(file).state) digest.update(piece)
  return digest.digest("hex")
}

/** Runs a command, and returns its peak memory usage in MiB. */
const measureMemory = async (...args: ReadonlyArray<string>): Promise<number> => {
  const { code, stderr } = await runMeasured(CLI, args).ended
  expect(code, stderr).toBe(0)
  return Number(stderr.trim().split("\n").at(-1))
}

it("backup and restore stream 100 MB in bounded memory and reject partial files", async () => {
  const folder = makeTempDir()
  const address = `127.0.0.1:${(await findFreePorts(1))[0]}`
  const [file, again, data] = ["first", "again", "data"].map((name) => join(folder, name))
  await writeBackup(file!, address)
  expect(await measureMemory("restore", file!, "--out", data!)).toBeLessThan(MIB_MAX)
  const node = await papers.start({ nodes: [address], id: 1, dataDir: data! })
  onTestFinished(() => node.stop())
  expect(await measureMemory("backup", address, again!)).toBeLessThan(MIB_MAX)
  expect(hashContents(again!)).toBe(hashContents(file!))

  const killed = join(folder, "killed")
  const program = runSource(CLI, ["backup", address, killed])
  const partial = () => readdirSync(folder).find((name) => name.endsWith(".new"))
  await eventually(() => partial() !== undefined, 1)
  await program.stop("SIGKILL")
  expect(existsSync(killed)).toBe(false)
  truncateSync(again!, ENTRY_BYTES)
  for (const part of [join(folder, partial()!), again!]) {
    const out = join(folder, "refused")
    const why = `${part}: the file is corrupt or is not a backup; use a different backup`
    expect(await runCommand(["restore", part, "--out", out])).toEqual({
      code: 1,
      stdout: "",
      stderr: `${why}\n`
    })
    expect(existsSync(out)).toBe(false)
  }
})

it("every backup and export of 100 MB uses bounded memory in the CLI and in the node", async () => {
  const { code, stdout, stderr } = await runSource("bench/workloads/backupMemory.ts", ["100"]).ended
  expect(code, stderr).toBe(0)
  const lines = stdout.trim().split("\n")
  expect(lines).toHaveLength(8)
  for (const line of lines) {
    const { cliMiB, nodeAddedMiB } = JSON.parse(line)
    // Commands that loaded the state took 500 to 970 MiB, and a copy in the node takes 95 MiB.
    expect(cliMiB, line).toBeLessThan(470)
    expect(nodeAddedMiB, line).toBeLessThan(90)
  }
}, 300_000)
