/** Attacks a service with the credential of a remote client. */
import { connect as connectHttp2, type OutgoingHttpHeaders } from "node:http2"
import { request as requestHttp1 } from "node:https"
import { connect as connectTls } from "node:tls"
import { replicated } from "quorate-replicated"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { Paxos } from "../../../../gen/paxos/v1/paxos_pb.ts"
import { Cluster } from "../../../../gen/quorate/v1/cluster_pb.ts"
import { LINK_HEADER } from "../../../../src/link/unary/unaryHeaders.ts"
import { parseClientKey } from "../../../../src/platform-node/cluster/sharedSecret.ts"
import { LINK_CONTENT_TYPE, LINK_PATH } from "../../../../src/platform-node/http2/frameStream.ts"
import { splitHostPort } from "../../../../src/platform-node/http2/http2Sessions.ts"
import { type DialTls, makeTlsDialOptions } from "../../../../src/platform-node/http2/tls.ts"
import { CONTENT_TYPE } from "../../../../src/platform-node/http2/unaryCalls.ts"
import { LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { getTestCertificate, makeAuthority } from "../../../../test/support/network/certificates.ts"
import { findFreeAddress } from "../../../../test/support/network/connections.ts"
import { makeTempDir } from "../../../../test/support/processes/program.ts"
import { SILENT } from "../../../../test/support/telemetry/logLines.ts"
import { Inspection } from "../../src/gen/replicated/v1/inspection_pb.ts"
import { Replicas } from "../../src/gen/replicated/v1/replicated_pb.ts"
import { Upgrades } from "../../src/gen/replicated/v1/upgrades_pb.ts"
import { runCommand } from "../support/cli.ts"

const [OLD, NEW] = ["a long and unguessable secret", "the secret that replaces it"]
const counter = replicated({
  name: "counter",
  state: () => ({ count: 0 }),
  commands: { add: (state, _: null) => ++state.count }
})

const start = async (options: object) => {
  const nodes = await findFreeAddress()
  const node = await counter.start({ nodes, dataDir: makeTempDir(), logger: SILENT, ...options })
  onTestFinished(node.stop)
  const connect = (credential: object) => {
    const client = counter.connect({ nodes, ...credential })
    onTestFinished(client.close)
    return client
  }
  return { address: nodes, connect }
}

const printKey = async (secret: string, ...args: ReadonlyArray<string>): Promise<string> => {
  vi.stubEnv("QUORATE_SECRET", secret)
  const { stdout } = await runCommand([...args]).finally(() => vi.unstubAllEnvs())
  return stdout.trim()
}

const ALLOWED_PATH = "/replicated.v1.Clients/Execute"
/** Everything that only a replica or an operator may request. */
const FORBIDDEN: ReadonlyArray<OutgoingHttpHeaders> = [
  ...[Paxos, Cluster, Replicas, Upgrades, Inspection].flatMap(({ typeName, methods }) =>
    methods.map(({ name }) => ({ ":path": `/${typeName}/${name}` }))
  ),
  { ":path": LINK_PATH, "content-type": LINK_CONTENT_TYPE },
  // Headers, and not the path, select the link that is tunneled through unary calls.
  {
    ":path": ALLOWED_PATH,
    [LINK_HEADER.link]: "00".repeat(16),
    [LINK_HEADER.call]: "handshake",
    [LINK_HEADER.group]: "counter",
    [LINK_HEADER.from]: "2",
    [LINK_HEADER.to]: "1",
    [LINK_HEADER.frame]: "1"
  }
]

/** Returns the HTTP status of each request. */
const send = async (
  address: string,
  tls: DialTls,
  requests: ReadonlyArray<OutgoingHttpHeaders>
) => {
  const { host, port } = splitHostPort(address)
  const createConnection = () => connectTls(makeTlsDialOptions(host, port, tls))
  const session = connectHttp2(`https://${address}`, { createConnection })
  const statuses = requests.map((headers) => {
    const stream = session.request({ ":method": "POST", "content-type": CONTENT_TYPE, ...headers })
    return new Promise((resolve) => stream.end().on("response", (it) => resolve(it[":status"])))
  })
  return Promise.all(statuses).finally(() => session.destroy())
}

const expectRestricted = async (address: string, tls: DialTls): Promise<void> => {
  expect(await send(address, tls, FORBIDDEN)).toEqual(FORBIDDEN.map(() => 403))
  const traversal = { ":path": `${ALLOWED_PATH}/../../${Replicas.typeName}/Execute` }
  expect(await send(address, tls, [{ ":path": ALLOWED_PATH }, traversal])).toEqual([200, 404])
  const { host, port } = splitHostPort(address)
  const http1 = { ...makeTlsDialOptions(host, port, tls), ALPNProtocols: ["http/1.1"] }
  const path = `/${Replicas.typeName}/Execute`
  const status = await new Promise((resolve) => {
    const options = { host, port, path, method: "POST", createConnection: () => connectTls(http1) }
    requestHttp1(options, (response) => resolve(response.destroy().statusCode)).end()
  })
  expect(status).toBe(403)
}

describe("a client's credential", () => {
  it("is derived from each secret, and allows only commands and the feed", async () => {
    const { address, connect } = await start({ secret: `${OLD},${NEW}` })
    const keys = [await printKey(OLD, "client-key"), await printKey(`${NEW},${OLD}`, "client-key")]
    const [first, second] = keys.map((clientKey) => connect({ clientKey }))
    expect([
      await first!.commands.add(null, LONG_TIMEOUT),
      await second!.commands.add(null)
    ]).toEqual([1, 2])
    expect((await first!.changes({ after: 0 }).next()).value).toMatchObject({ result: 1 })
    await expectRestricted(address, { shared: parseClientKey(keys[0]!) })
    await expect(first!.commands.add(null, { fencingToken: 1 } as never)).rejects.toThrow(
      /fencing token/
    )
    await expect(start({ secret: keys[0] })).rejects.toThrow(/but got a client key/)

    const readOnlyKey = await printKey(OLD, "state", "--read-only-key")
    for (const clientKey of [readOnlyKey.replace("readonly", "client"), `client-${"0".repeat(64)}`])
      await expect(connect({ clientKey }).commands.add(null)).rejects.toMatchObject({
        statusCode: 401
      })
    const control = await send(address, { shared: parseClientKey(OLD) }, FORBIDDEN.slice(-2))
    expect(control).not.toContain(403)
  })

  it("is a certificate from the client CA, and allows only commands and the feed", async () => {
    const { authority, certificate: own } = getTestCertificate()
    const clientCa = makeAuthority()
    const { cert, key, pem } = clientCa.issue()
    const tls = { ca: authority.file, cert: own.cert, key: own.key }
    const { address, connect } = await start({ tls: { ...tls, clientCa: clientCa.file } })
    expect(await connect({ tls: { ...tls, cert, key } }).commands.add(null, LONG_TIMEOUT)).toBe(1)
    await expectRestricted(address, { ca: authority.pem, ...pem })
    // The certificates of the replicas are public, so an attacker can append them to the chain.
    const chain = pem.cert + own.pem.cert + authority.pem
    await expectRestricted(address, { ca: authority.pem, cert: chain, key: pem.key })
    const control = await send(address, { ca: authority.pem, ...own.pem }, FORBIDDEN.slice(-2))
    expect(control).not.toContain(403)
  })

  it("cannot come from a CA whose certificates could impersonate a replica", async () => {
    const { authority, certificate } = getTestCertificate()
    const tls = { ca: authority.file, cert: certificate.cert, key: certificate.key }
    const intermediate = makeAuthority(authority)
    for (const { file } of [authority, intermediate, makeAuthority(intermediate)])
      await expect(start({ tls: { ...tls, clientCa: file } })).rejects.toThrow(/separate root CA/)
  })
})
