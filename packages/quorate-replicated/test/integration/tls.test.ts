/** TLS between the replicas of a service, over real sockets. */
import { assert, it, onTestFinished } from "vitest"
import { eventually } from "../../../../test/support/eventually.ts"
import { makeAuthority } from "../../../../test/support/network/certificates.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import { replicated, type StartOptions } from "../../src/index.ts"
import { runCommand } from "../support/cli.ts"

const authority = makeAuthority()
const HOST = "127.0.0.1"
const makeTlsFiles = (issuer = authority, host = HOST) => {
  const { cert, key } = issuer.issue([host])
  return { ca: authority.file, cert, key }
}

const seats = replicated({
  name: "seats",
  state: () => ({ owners: {} as Record<string, string> }),
  commands: {
    book: ({ owners }, { seat, user }: { seat: string; user: string }) => (owners[seat] ??= user)
  }
})

const makeGroup = async () => {
  const nodes = (await findFreePorts(3)).map((port) => `${HOST}:${port}`)
  const lines: Array<string> = []
  const started: Array<{ readonly stop: () => Promise<void> }> = []
  const start = async (id: number, dataDir: string, options: Partial<StartOptions>) => {
    const logger = logTo(lines)
    const node = await seats.start({ nodes, id, dataDir, logger, ...options })
    started.push(node)
    return node
  }
  onTestFinished(() => Promise.all(started.map((node) => node.stop())).then(() => {}))
  const reports = (text: string) => eventually(() => lines.some((line) => line.includes(text)))
  return { nodes, start, reports }
}

it("replicas reject a peer with an invalid certificate, and log its address", async () => {
  const { nodes, start, reports } = await makeGroup()
  const [metrics] = await findFreePorts(1)
  const get = async (path: string) => {
    const response = await fetch(`http://${HOST}:${metrics}${path}`)
    return { status: response.status, text: await response.text() }
  }
  const tls = makeTlsFiles()
  const options = { tls, bootstrap: false }
  const others = [
    start(1, makeTempDir(), { ...options, metrics }),
    start(2, makeTempDir(), options)
  ]
  const refused = new AbortController()
  const foreign = { ...options, tls: makeTlsFiles(makeAuthority()), signal: refused.signal }
  const wrong = start(3, makeTempDir(), foreign).then(String, String)
  const named = `TLS handshake failed: ${nodes[2]}: `
  await reports(`${named}the server's certificate was issued by an unknown CA`)
  const flags = ["--ca", tls.ca, "--cert", tls.cert, "--cert-key", tls.key]
  // Until the second replica responds, the error names that replica instead of the third.
  await eventually(async () => {
    const early = await runCommand(["bootstrap", "--nodes", nodes[0]!, "--timeout", "1s", ...flags])
    assert.include(early.stderr, `${nodes[2]} is not waiting to be bootstrapped`)
  })
  assert.match(
    (await runCommand(["bootstrap", "--nodes", nodes[0]!])).stderr,
    /closed the connection; .*pass --ca, --cert/
  )
  assert.strictEqual((await get("/readyz")).status, 503)
  refused.abort()
  assert.match(await wrong, /AbortError/)

  const all = [...others, start(3, makeTempDir(), options)]
  await eventually(
    async () => (await runCommand(["bootstrap", "--nodes", nodes[1]!, ...flags])).code === 0
  )
  const [first, , third] = await Promise.all(all)
  assert.strictEqual(await third!.commands.book({ seat: "1A", user: "ann" }), "ann")
  const seen = await runCommand(["state", nodes[1]!, "owners", "--csv", ...flags])
  assert.strictEqual(seen.stdout, "key,value\r\n1A,ann\r\n")
  assert.match(
    (await runCommand(["state", nodes[1]!])).stderr,
    /may require TLS; .* pass --ca, --cert/
  )
  await eventually(async () => (await get("/readyz")).status === 200)
  const expiry = `quorate_certificate_expiry_timestamp_seconds{file="${tls.cert}"} `
  assert.include((await get("/metrics")).text, expiry)

  // The third replica loses its disk and restarts with another machine's certificate.
  await third!.stop()
  const files = makeTlsFiles(authority, "node.example")
  const late = start(3, makeTempDir(), { tls: files })
  await reports(`${named}the server's certificate is valid for DNS:node.example, not ${HOST}`)
  assert.strictEqual(await first!.commands.book({ seat: "1A", user: "bob" }), "ann")
  authority.renew(files)
  process.emit("SIGHUP")
  assert.strictEqual((await late).state.owners["1A"], "ann")
})

it("a replica keeps its state when TLS is enabled and then disabled again", async () => {
  const [port] = await findFreePorts(1)
  const options = { nodes: `${HOST}:${port}`, dataDir: makeTempDir() }
  for (const tls of [undefined, makeTlsFiles(), undefined]) {
    const lines: Array<string> = []
    const node = await seats.start({ ...options, tls, logger: logTo(lines, lines) })
    assert.strictEqual(/impersonate/.test(lines.join()), tls === undefined)
    assert.strictEqual(await node.commands.book({ seat: "1A", user: `${tls?.cert}` }), "undefined")
    await node.stop()
  }
})

it.each([
  [{ tls: { ca: "ca.pem", cert: "node.pem", key: "" } }, /missing "tls.key": expected the path/],
  [
    { tls: { ...makeTlsFiles(), cert: "none.pem" } },
    /none\.pem: failed to read the file: .*; check the path of the PEM file/
  ]
])("start rejects the invalid TLS options %o", async (wrong, what) => {
  const started = seats.start({ dataDir: makeTempDir(), ...wrong } as StartOptions)
  assert.match(await started.then(String, String), what)
})
