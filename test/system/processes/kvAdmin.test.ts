/** Administers a key-value store that uses the unmodified output of `quorate keygen`. */

import { readdirSync, readFileSync, writeFileSync } from "node:fs"
import { expect, it } from "vitest"
import { keygenWith } from "../../support/cli.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { KV } from "../../support/processes/processGroup.ts"
import { runSource } from "../../support/processes/program.ts"

const generateCluster = async () => {
  const keys = keygenWith("--group", "kv", "--faults", "crash", "--durable")
  const cluster = await PaxosCluster.make({ keys })
  const group = cluster.groupFile
  const run = (owner: string, ...args: ReadonlyArray<string>) =>
    runSource(KV, ["--group", group, "--key", cluster.keyFile(owner), ...args], {
      input: "open"
    })
  const getDataDir = (id: number): string => cluster.dataDir(id)
  const getNodeFlags = (id: number) => ["--id", `${id}`, "--data-dir", getDataDir(id)]
  const start = async () => {
    await cluster.startAll("--init")
    return cluster.ids.map((id) => cluster.program(id))
  }
  return { group, run, getDataDir, getNodeFlags, start }
}

it("lets a member's key rejoin and reconfigure the group, but not a client's key", async () => {
  const { group, run, getDataDir, getNodeFlags, start } = await generateCluster()
  const nodes = await start()
  const denied = await run("client", "members", "remove", "3").ended
  expect(denied.stderr).toMatch(/permission denied: client \w+ is not an operator/)

  await nodes[1]!.stop("SIGKILL")
  const files = readdirSync(getDataDir(2))
  const wrongKey = await run("node-1", "rejoin", ...getNodeFlags(2)).ended
  expect(readdirSync(getDataDir(2))).toEqual(files)
  expect(wrongKey.stderr).toMatch(/^wrong private key for node 2; /)
  await run("node-2", "rejoin", ...getNodeFlags(2)).prints(/node 2 rejoined the group/)

  const { clients } = JSON.parse(readFileSync(group, "utf8"))
  const granted = await run("node-1", "roles", "grant", clients[0], "operator").ended
  expect(granted.code, granted.stderr).toBe(0)
  expect(JSON.parse(readFileSync(group, "utf8"))).toMatchObject({ epoch: 3, operators: clients })
}, 90_000)

it("leaves the data directory untouched if rejoin is not authorized", async () => {
  const { group, run, getDataDir, getNodeFlags, start } = await generateCluster()
  const { operators: _, ...config } = JSON.parse(readFileSync(group, "utf8"))
  writeFileSync(group, JSON.stringify(config))
  const nodes = await start()
  await nodes[1]!.stop("SIGKILL")
  const files = readdirSync(getDataDir(2))
  const { code, stderr } = await run("node-2", "rejoin", ...getNodeFlags(2)).ended
  expect([code, stderr]).toEqual([1, expect.stringMatching(/permission denied/)])
  expect(readdirSync(getDataDir(2))).toEqual(files)
}, 90_000)

it("reports a lost quorum in move-leader, and in hold while its command runs", async () => {
  const { run } = await generateCluster()
  const noQuorum = /^no quorum: 0 of 3 nodes reachable, 2 required; unreachable: node 1 /m
  const hold = run("client", "hold", "a", "1", "--", "cat")
  const { code, stderr } = await run("node-1", "move-leader", "2").ended
  expect([code, stderr]).toEqual([1, expect.stringMatching(noQuorum)])
  await hold.prints(noQuorum)
  hold.child.stdin!.end()
  expect((await hold.ended).code).toBe(0)
}, 90_000)
