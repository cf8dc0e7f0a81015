/** Authentication between replicas with a shared secret, over real sockets. */
import { once } from "node:events"
import { connect as connectHttp2 } from "node:http2"
import { connect, getCACertificates, setDefaultCACertificates } from "node:tls"
import { assert, it, onTestFinished, vi } from "vitest"
import { LIMITS } from "../../../../src/base/limits.ts"
import { deriveKeys, parseClientKey } from "../../../../src/platform-node/cluster/sharedSecret.ts"
import { ClientSessions } from "../../../../src/platform-node/http2/clientSessions.ts"
import { makeConnectTransport } from "../../../../src/platform-node/http2/connectTransport.ts"
import { LINK_CONTENT_TYPE, LINK_PATH } from "../../../../src/platform-node/http2/frameStream.ts"
import { splitHostPort } from "../../../../src/platform-node/http2/http2Sessions.ts"
import { type DialTls, makeTlsDialOptions } from "../../../../src/platform-node/http2/tls.ts"
import { encodeState } from "../../../../src/state/stateCodec.ts"
import { eventually, LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { getTestCertificate } from "../../../../test/support/network/certificates.ts"
import {
  ConnectionRecorder,
  findFreeAddress,
  listen
} from "../../../../test/support/network/connections.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import { replicated, type StartOptions } from "../../src/index.ts"
import { runCommand } from "../support/cli.ts"

const [SECRET, OTHER] = ["a long and unguessable secret", "a different secret of an attacker"]
const proving = (secret: string): DialTls => ({ shared: deriveKeys(secret)[0] })

const seats = replicated({
  name: "seats",
  state: () => ({ owners: {} as Record<string, string> }),
  commands: {
    book: ({ owners }, { seat, user }: { seat: string; user: string }) => (owners[seat] ??= user)
  }
})

/** Creates a three-replica group. The default host is loopback, but Quorate treats it as remote. */
const makeGroup = async (host = "127.1") => {
  const nodes = (await findFreePorts(3)).map((port) => `${host}:${port}`)
  const lines: Array<string> = []
  const started = new Set<{ readonly stop: () => Promise<void> }>()
  const start = async (id: number, dataDir: string, options: Partial<StartOptions>) => {
    const logger = logTo(lines)
    const node = await seats.start({ nodes, id, dataDir, logger, ...options })
    started.add(node)
    return node
  }
  onTestFinished(() => Promise.all([...started].map((node) => node.stop())).then(() => {}))
  const reports = (text: string) => eventually(() => lines.some((line) => line.includes(text)))
  return { nodes, start, reports }
}

const input = Buffer.from(encodeState({ seat: "1A", user: "eve" })).toString("base64")
const ORDER = { requests: [{ call: "1", name: "book", input, version: 1, oldestVersion: 1 }] }
/** The requests that an attacker with network access to a replica could send. */
const REQUESTS = [
  ["runs a command", "/replicated.v1.Replicas/Execute", "application/json", ORDER],
  ["joins", "/quorate.v1.Cluster/Change", "application/json", { change: "{}" }],
  ["poses as an instance", LINK_PATH, LINK_CONTENT_TYPE, {}],
  ["forwards a command", "/replicated.v1.Replicas/Forward", "application/json", ORDER]
] as const

type Request = readonly [what: string, path: string, type: string, body: object]

/** Resolves to false if the server closes the connection without responding. */
const isAnswered = async (at: string, request: Request, tls: DialTls | undefined) =>
  (await getStatus(at, request, tls)) !== undefined

const getStatus = async (
  at: string,
  [, path, type, body]: Request,
  tls: DialTls | undefined
): Promise<number | undefined> => {
  const sessions = new ClientSessions({
    address: tls === undefined ? at : `https://${at}`,
    limits: LIMITS,
    tls
  })
  const stream = sessions.request({ ":method": "POST", ":path": path, "content-type": type })
  stream.end(JSON.stringify(body))
  const status = await new Promise<number | undefined>((resolve) => {
    stream.once("response", (headers) => resolve(headers[":status"]))
    stream.once("close", () => resolve(undefined))
  })
  stream.close()
  sessions.close()
  return status
}

it("replicas reject clients and peers that do not have the shared secret", async () => {
  const { nodes, start, reports } = await makeGroup()
  const starting = nodes.map((_, i) => start(i + 1, makeTempDir(), { secret: SECRET }))
  onTestFinished(() => void vi.unstubAllEnvs())
  const beginWith = (secret: string) => {
    vi.stubEnv("QUORATE_SECRET", secret)
    return runCommand(["bootstrap", "--nodes", nodes[0]!])
  }
  await eventually(async () =>
    assert.match((await beginWith("")).stderr, /closed the connection; if .* authentication, set/)
  )
  assert.match((await beginWith(OTHER)).stderr, /: shared secret mismatch/)
  assert.match((await beginWith("short")).stderr, /QUORATE_SECRET: .* at least 16 characters/)
  await eventually(async () => (await beginWith(SECRET)).code === 0)
  const [first, , third] = await Promise.all(starting)

  for (const stranger of [undefined, {}, proving(OTHER)])
    for (const request of REQUESTS)
      for (const at of nodes)
        assert.isFalse(await isAnswered(at, request, stranger), `a stranger ${request[0]}`)
  // Standard clients and web pages may also use HTTP/1.1.
  for (const [what, path, type, body] of REQUESTS) {
    const init = { method: "POST", headers: { "content-type": type }, body: JSON.stringify(body) }
    const outcome = await fetch(`http://${nodes[0]}${path}`, init).then(() => "answered", String)
    assert.match(outcome, /fetch failed/, `a stranger ${what} over HTTP/1.1`)
  }
  assert.deepEqual({ ...(await first!.read(({ owners }) => owners)) }, {})
  // As a control, the same requests are served when the client has the secret.
  for (const request of REQUESTS)
    for (const at of nodes) assert.isTrue(await isAnswered(at, request, proving(SECRET)))
  await eventually(async () => {
    for (const at of nodes) await isAnswered(at, REQUESTS[0], proving(SECRET))
    assert.strictEqual(await first!.read(({ owners }) => owners["1A"]), "eve")
  })

  await third!.stop()
  const refused = new AbortController()
  const foreign = { secret: OTHER, signal: refused.signal }
  const joining = start(3, makeTempDir(), foreign).then(String, String)
  const why = "shared secret mismatch: the peer has a different secret or none; use the same"
  await reports(`TLS handshake failed: ${nodes[2]}: ${why}`)
  await reports(`TLS handshake failed: ${nodes[0]}: ${why}`)
  refused.abort()
  assert.match(await joining, /AbortError/)
  const joined = await start(3, makeTempDir(), { secret: SECRET })
  assert.strictEqual(joined.state.owners["1A"], "eve")
})

it("a read-only key allows inspecting the state, and nothing else", async () => {
  const { nodes, start } = await makeGroup("127.0.0.1")
  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv("QUORATE_SECRET", SECRET)
  const text = (await runCommand(["state", "--read-only-key"])).stdout.trim()
  vi.stubEnv("QUORATE_SECRET", text)
  const [at] = nodes
  const first = start(1, makeTempDir(), { secret: SECRET })
  await eventually(async () =>
    assert.match(
      (await runCommand(["bootstrap", "--nodes", at!])).stderr,
      /permission denied: a read-only key/
    )
  )
  await Promise.all([first, ...[2, 3].map((i) => start(i, makeTempDir(), { secret: SECRET }))])
  const { stdout, stderr } = await runCommand(["state", at!, "--json"])
  assert.deepEqual(JSON.parse(stdout || stderr), { owners: {} })
  const tls = { shared: parseClientKey(text) }
  for (const request of REQUESTS) assert.strictEqual(await getStatus(at!, request, tls), 403)
  // A client that resumes a TLS session does not present its key again, but must stay read-only.
  const { host, port } = splitHostPort(at!)
  const options = makeTlsDialOptions(host, port, tls)
  const socket = connect(options)
  const [session] = await once(socket.resume(), "session")
  const resumed = connectHttp2(`https://${at}`, {
    createConnection: () => connect({ ...options, session, pskCallback: undefined })
  })
  const stream = resumed.request({ ":method": "POST", ":path": REQUESTS[0][1] })
  const [headers] = await once(stream, "response")
  assert.strictEqual(headers[":status"], 403)
  for (const end of [socket, resumed]) end.destroy()
  const wrong = await start(1, makeTempDir(), { secret: text }).then(String, String)
  assert.match(wrong, /expected the shared secret, but got a read-only key/)
})

it("the secret can be rotated in three rolling restarts without failing calls", async () => {
  const { nodes, start } = await makeGroup("127.0.0.1")
  const folders = nodes.map(() => makeTempDir())
  const startWith = (secret: string) => (i: number) => start(i + 1, folders[i]!, { secret })
  const running = await Promise.all([0, 1, 2].map(startWith(SECRET)))
  let booked = 0
  for (const secret of [`${SECRET},${OTHER}`, `${OTHER},${SECRET}`, OTHER])
    for (const i of [0, 1, 2]) {
      const others = running.filter((node) => node !== running[i])
      let isBack = false
      const restarted = running[i]!.stop()
        .then(() => startWith(secret)(i))
        .finally(() => (isBack = true))
      for (; !isBack; booked++)
        await others[booked % 2]!.commands.book({ seat: `${booked}`, user: "ann" }, LONG_TIMEOUT)
      running[i] = await restarted
    }
  const members = REQUESTS[1]
  assert.isFalse(await isAnswered(nodes[0]!, members, proving(SECRET)), "the old secret is out")
  assert.isTrue(await isAnswered(nodes[0]!, members, proving(OTHER)))
  assert.lengthOf(Object.keys(await running[0]!.read(({ owners }) => owners)), booked)
})

it("a replica without a secret reports that its peers may require one", async () => {
  const { nodes, start, reports } = await makeGroup("127.0.0.1")
  const folders = nodes.map(() => makeTempDir())
  const starting = folders.map((folder, i) => start(i + 1, folder, { secret: SECRET }))
  const [first, second, third] = await Promise.all(starting)
  await third!.stop()
  const open = start(3, folders[2]!, {})
  await reports(`${nodes[0]} closes plaintext connections; if that node has a shared secret`)
  await reports(`TLS handshake failed: ${nodes[2]}: shared secret mismatch`)
  await Promise.all([first!.stop(), second!.stop()])
  await Promise.all([open, start(1, folders[0]!, {}), start(2, folders[1]!, {})])
})

it("a dialer with a secret does not accept a trusted certificate instead", async () => {
  const { authority, certificate } = getTestCertificate()
  const known = getCACertificates()
  // Simulate an on-path attacker who has a certificate from a public CA.
  setDefaultCACertificates([authority.pem])
  onTestFinished(() => setDefaultCACertificates(known))
  const at = await findFreeAddress()
  await listen(
    makeConnectTransport(LIMITS, { listen: certificate.pem }),
    at,
    () => new ConnectionRecorder().events
  )
  const request = REQUESTS[3]
  assert.isTrue(await isAnswered(at, request, {}), "others believe it")
  assert.isFalse(await isAnswered(at, request, proving(SECRET)))
})

const ELSEWHERE = { nodes: "127.1:7100" }
const TLS = { ca: "ca.pem", cert: "node.pem", key: "node.key" }
it.each([
  [{}, ELSEWHERE, /missing "secret": any client that can reach .* openssl rand -hex 32.* "tls"/],
  [{}, { ...ELSEWHERE, secret: "" }, /missing "secret"/],
  [{ QUORATE_SECRET: "" }, { ...ELSEWHERE, secret: undefined }, /missing "secret"/],
  [{}, { ...ELSEWHERE, security: "encrypted" }, /missing "secret"/],
  [{}, { secret: "0123456789abcde" }, /expected at least 16 characters; .*openssl rand -hex 32/],
  [{ QUORATE_SECRET: `${SECRET},` }, {}, /expected at least 16 characters/],
  [{}, { secret: SECRET, tls: TLS }, /"secret" and "tls" are mutually exclusive/],
  [
    { QUORATE_SECRET: SECRET },
    { security: "plaintext" },
    /QUORATE_SECRET and "security" are mutually exclusive/
  ]
])("start rejects the environment %o with the options %o", async (env, wrong, what) => {
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value)
  onTestFinished(() => void vi.unstubAllEnvs())
  const options = { dataDir: makeTempDir(), ...wrong } as StartOptions
  assert.match(await seats.start(options).then(String, String), what)
})

it("a secret fails at once on Bun, which lacks TLS-PSK", async () => {
  process.versions["bun"] = "1.0.0"
  onTestFinished(() => void Reflect.deleteProperty(process.versions, "bun"))
  const options = { listen: "127.0.0.1:0", dataDir: makeTempDir(), secret: SECRET }
  const reason = "Bun does not implement TLS pre-shared keys"
  assert.include(await seats.start(options).then(({ stop }) => stop().then(String), String), reason)
  assert.throws(() => parseClientKey(`readonly-${"0".repeat(64)}`), reason)
})
