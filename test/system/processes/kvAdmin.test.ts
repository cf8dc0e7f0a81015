/** Administers a key-value store that uses the unmodified output of `quorate keygen`. */

import { expect, it } from "vitest"
import { keygenWith } from "../../support/cli.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { KV } from "../../support/processes/processGroup.ts"
import { runSource } from "../../support/processes/program.ts"

const generateCluster = async () => {
  const keys = keygenWith("--group", "kv", "--faults", "crash", "--durable")
  const cluster = await PaxosCluster.make({ keys })
  const run = (owner: number | string, ...args: ReadonlyArray<string>) =>
    runSource(KV, ["--group", cluster.groupFile, "--key", cluster.keyFile(owner), ...args], {
      input: "open"
    })
  return { cluster, run }
}

it("lets a member's key grant a role, but not a client's key", async () => {
  const { cluster, run } = await generateCluster()
  await cluster.startAll()
  const grant = (owner: number | string) => run(owner, "roles", "grant", "everyone", "read").ended
  expect((await grant("client")).stderr).toMatch(/permission denied: client \w+ is not an operator/)
  expect(await grant(1)).toMatchObject({ code: 0 })
}, 90_000)

it("reports a lost quorum in move-leader, and in hold while its command runs", async () => {
  const { run } = await generateCluster()
  const noQuorum = /^no quorum: 0 of 3 nodes reachable, 2 required; unreachable: node 1 /m
  const hold = run("client", "hold", "a", "1", "--", "cat")
  const { code, stderr } = await run(1, "move-leader", "2").ended
  expect([code, stderr]).toEqual([1, expect.stringMatching(noQuorum)])
  await hold.prints(noQuorum)
  hold.child.stdin!.end()
  expect((await hold.ended).code).toBe(0)
}, 90_000)
