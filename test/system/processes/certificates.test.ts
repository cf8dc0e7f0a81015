/** Tests certificate renewal and rejection in the `quorate-kv` and `pbft` CLIs. */

import { X509Certificate } from "node:crypto"
import { readFileSync, writeFileSync } from "node:fs"
import { connect as connectSocket } from "node:net"
import { join } from "node:path"
import { connect } from "node:tls"
import { assert, it } from "vitest"
import type { GroupConfig } from "../../../src/group/Group.ts"
import { eventually } from "../../support/eventually.ts"
import { type Certificate, enableTls, makeAuthority } from "../../support/network/certificates.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { writePbftGroup } from "../../support/processes/pbftCluster.ts"
import { KV } from "../../support/processes/processGroup.ts"
import {
  findFreePorts,
  getProgramArgs,
  makeTempDir,
  Program,
  runSource
} from "../../support/processes/program.ts"

const authority = makeAuthority()

const makeTlsFlags = ({ cert, key }: Certificate) => [
  ...["--ca", authority.file],
  ...["--cert", cert, "--cert-key", key]
]

/** Configures a cluster with mutual TLS, without starting its nodes. */
const secureCluster = async () => {
  const cluster = await PaxosCluster.make()
  const nodes = enableTls(cluster.groupFile)
  const start = (id: number, certificate: Certificate, ...more: ReadonlyArray<string>) => {
    const flags = ["--client-ca", authority.file, ...makeTlsFlags(certificate)]
    return cluster.start(id, ...flags, ...more)
  }
  return { cluster, start, ports: nodes.map(({ address }) => Number(address.split(":")[1])) }
}

/** Opens a new connection, and returns the fingerprint of the server's certificate. */
const getPeerCertificate = (port: number, clientCertificate: Certificate): Promise<string> =>
  new Promise((resolve, reject) => {
    const socket = connect({ port, host: "127.0.0.1", ca: authority.pem, ...clientCertificate.pem })
    socket.once("error", reject)
    socket.once("secureConnect", () => {
      resolve(socket.getPeerX509Certificate()!.fingerprint256)
      socket.destroy()
    })
  })

it("quorate-kv reloads renewed certificates on SIGHUP without failing any call", async () => {
  const { cluster, start, ports } = await secureCluster()
  const owned = cluster.ids.map(() => authority.issue())
  await Promise.all(cluster.ids.map((id) => start(id, owned[id - 1]!)))
  const clientCertificate = authority.issue()
  const tls = { ca: authority.file, cert: clientCertificate.cert, key: clientCertificate.key }
  const client = cluster.client({ tls })
  const counts = [0, 0, 0, 0]
  let stopping = false
  const writers = counts.map(async (_, lane) => {
    assert.strictEqual(await client.execute(`put k${lane} 0`), "ok")
    while (!stopping) {
      const count = counts[lane]!
      assert.strictEqual(await client.execute(`cas k${lane} ${count} ${count + 1}`), "ok")
      counts[lane]!++
    }
  })
  const waitForProgress = async (): Promise<void> => {
    const before = [...counts]
    const all = eventually(() => counts.every((count, lane) => count > before[lane]! + 10))
    // A failed call rejects its writer's promise, which must fail the test instead of hanging it.
    await Promise.race([all, Promise.all(writers)])
  }
  await waitForProgress()
  for (const id of cluster.ids) {
    const { cert } = authority.renew(owned[id - 1]!)
    const node = cluster.program(id)
    node.child.kill("SIGHUP")
    await node.prints(/certificates reloaded: new connections use/)
    const shown = await getPeerCertificate(ports[id - 1]!, clientCertificate)
    assert.strictEqual(shown, new X509Certificate(cert).fingerprint256)
    await waitForProgress()
  }
  const other = runSource(KV, [
    "get",
    "k0",
    "--group",
    cluster.groupFile,
    ...makeTlsFlags(clientCertificate)
  ])
  assert.strictEqual((await other.ended).code, 0)
  stopping = true
  await Promise.all(writers)
  for (const id of cluster.ids)
    assert.notMatch(cluster.program(id).stderr, /dropped|no TLS|link/, `node ${id}`)
})

it("quorate-kv logs the address of a member or client whose CA is unknown", async () => {
  const { cluster, start, ports } = await secureCluster()
  const other = makeAuthority().issue()
  await Promise.all([start(1, authority.issue()), start(2, authority.issue()), start(3, other)])
  const node = cluster.program(1)
  const unknown = "certificate was issued by an unknown CA"
  await node.prints(
    new RegExp(
      `node 1: TLS handshake failed: 127.0.0.1:${ports[2]}: the server's ${unknown}; add`,
      "m"
    )
  )
  const flags = ["--ca", authority.file, "--cert", other.cert, "--cert-key", other.key]
  const client = runSource(KV, ["status", "--group", cluster.groupFile, ...flags])
  await node.prints(
    new RegExp(`node 1: connection dropped: 127.0.0.1:\\d+: TLS: the client's ${unknown}; add`, "m")
  )
  assert.strictEqual((await client.ended).code, 1)
  // The member reconnects many times per minute, but the failure must be logged only once.
  assert.lengthOf(node.stderr.match(/TLS handshake failed:/g)!, 1)
})

it("quorate-kv uses TLS for a member that joins a TLS cluster", async () => {
  const { cluster, start } = await secureCluster()
  const certificate = authority.issue()
  await Promise.all(cluster.ids.map((id) => start(id, certificate)))
  const [port] = await findFreePorts(1)
  cluster.config = JSON.parse(readFileSync(cluster.groupFile, "utf8"))
  const key = cluster.createDataDir(4)
  const active = cluster.changeMembers([3], { id: 4, address: `127.0.0.1:${port}`, key, tls: true })
  assert.include(await start(4, certificate), `https://127.0.0.1:${port}`)
  await cluster.program(4).prints(active)
  // These environment variables replace the TLS flags.
  const env = {
    QUORATE_CA: authority.file,
    QUORATE_CERT: certificate.cert,
    QUORATE_CERT_KEY: certificate.key
  }
  const put = runSource(KV, ["put", "a", "1", "--group", cluster.groupFile], { env })
  assert.strictEqual((await put.ended).stdout, "ok\n")
})

it("the pbft CLI accepts the same TLS flags as quorate-kv", async () => {
  const folder = makeTempDir()
  const addresses = (await findFreePorts(4)).map((port) => `127.0.0.1:${port}`)
  writePbftGroup(folder, addresses)
  const group = join(folder, "group.json")
  enableTls(group)
  const flags = ["--group", group, ...makeTlsFlags(authority.issue())]
  const pbft = (args: ReadonlyArray<string>, input?: string) =>
    runSource("apps/pbft/cli/main.ts", [...args, ...flags], input === undefined ? {} : { input })
  const nodes = [1, 2, 3, 4].map((id) => {
    const own = ["--id", `${id}`, "--data-dir", join(folder, `data-${id}`)]
    return pbft(["serve", ...own, "--client-ca", authority.file])
  })
  await Promise.all(nodes.map((node) => node.prints(/node \d: group pbft, address https:/m)))
  const { stdout, stderr } = await pbft(["shell"], "open ann\n").ended
  assert.strictEqual(stdout, "100 tokens\n", stderr)
  const status = await pbft(["status"]).ended
  assert.match(status.stdout, /^node 1 \(\S+\): view /m)
})

it("a node without TLS ignores SIGHUP unless its terminal was closed", async () => {
  const cluster = await PaxosCluster.make({ size: 1 })
  const group: GroupConfig = JSON.parse(readFileSync(cluster.groupFile, "utf8"))
  writeFileSync(cluster.groupFile, JSON.stringify({ ...group, f: 0 }))
  await cluster.start(1)
  cluster.program(1).child.kill("SIGHUP")
  assert.strictEqual(await cluster.client().execute("put a 1"), "ok")
  assert.strictEqual((await cluster.program(1).stop("SIGTERM")).code, 0)

  const port = Number(group.nodes[0]!.address.split(":")[1])
  const listens = (): Promise<boolean> =>
    new Promise((resolve) => {
      const socket = connectSocket(port, "127.0.0.1")
      socket.once("connect", () => resolve(true)).once("error", () => resolve(false))
      socket.once("connect", () => socket.destroy())
    })
  const serve = [
    "serve",
    "--group",
    cluster.groupFile,
    "--id",
    "1",
    "--data-dir",
    cluster.dataDir(1)
  ]
  const command = [process.execPath, ...getProgramArgs(KV), ...serve].join(" ")
  const terminal = new Program("script", ["-qec", command, "/dev/null"], { input: "open" })
  await terminal.prints(/node 1: group /m)
  assert.isTrue(await listens())
  await terminal.stop("SIGKILL")
  await eventually(async () => !(await listens()))
})
