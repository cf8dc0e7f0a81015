/** Changes the PBFT ledger's membership under load while one replica is Byzantine. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { NodeGroup } from "quorate/platform-node"
import { assert, it } from "vitest"
import { PbftCluster } from "../../support/processes/pbftCluster.ts"
import { Payers } from "../../support/processes/pbftPayers.ts"
import { findFreePorts, runSource } from "../../support/processes/program.ts"

it("pbft members replaces a replica only when an operator requests it", async () => {
  const cluster = await PbftCluster.make()
  const operator = NodeGroup.generateKey()
  const key = join(cluster.folder, "operator.pem")
  writeFileSync(key, operator.privateKey, { mode: 0o600 })
  const group = JSON.parse(readFileSync(cluster.groupFile, "utf8"))
  writeFileSync(cluster.groupFile, JSON.stringify({ ...group, operators: [operator.publicKey] }))
  await cluster.startWithAttacker("forge")
  const payers = new Payers(cluster)
  await payers.more(30)

  const members = (...args: ReadonlyArray<string>) =>
    runSource("apps/pbft/cli/main.ts", ["members", ...args, "--group", cluster.groupFile])
  const [port, nobody] = await findFreePorts(2)
  const newcomer = NodeGroup.generateKey()
  writeFileSync(cluster.keyFile(5), newcomer.privateKey, { mode: 0o600 })
  const change = ["replace", "4", `5=127.0.0.1:${port}`, "--public-key", newcomer.publicKey]
  const refused = await members(...change).ended
  assert.strictEqual(refused.code, 1)
  assert.match(
    refused.stderr,
    /^(node \d: permission denied: client \w+ is not an operator; .*\n){2}$/
  )

  const wrong = ["replace", "4", `6=127.0.0.1:${nobody}`, "--public-key", newcomer.publicKey]
  const givenUp = await members(...wrong, "--timeout", "1s", "--key", key).ended
  assert.strictEqual(givenUp.code, 1, givenUp.stdout)
  assert.match(
    givenUp.stderr,
    /^timed out after 1s waiting for node 6 to join; the membership is unchanged$/m
  )

  const changing = members(...change, "--key", key)
  const [, next] = await changing.prints(/waiting for node 5; .* --group (\S+)/)
  await cluster.start(5, "--group", next!)
  const { code, stdout, stderr } = await changing.ended
  assert.strictEqual(code, 0, stderr)
  assert.strictEqual(
    stdout,
    "membership changed: the members are 1, 2, 3, 5; you can now stop node 4\n"
  )
  await cluster.kill(4)
  await payers.more(30)
  await payers.stop()
})
