/**
 * Runs the Connect conformance suite against nodes in the test's process.
 *
 * For each combination of protocol, HTTP version and TLS, the runner starts a command, writes the
 * settings to its standard input, and allows it ten seconds to print a server's address. Starting
 * Node.js can take longer on a busy machine, so the command only relays its input and output to
 * this process, which starts the node.
 */
import { once } from "node:events"
import { writeFileSync } from "node:fs"
import { type AddressInfo, createServer, type Socket } from "node:net"
import { join } from "node:path"
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { onTestFinished } from "vitest"
import { execute, Program } from "../processes/program.ts"
import { SocketGroup } from "../sockets/socketGroup.ts"
import {
  type ServerCompatRequest,
  ServerCompatRequestSchema,
  ServerCompatResponseSchema
} from "./gen/connectrpc/conformance/v1/server_compat_pb.ts"
import { ConformanceProtocol } from "./service.ts"

/** The size of the length that precedes each of the runner's messages. */
const LENGTH_BYTES = 4

const readSettings = async (relay: Socket): Promise<ServerCompatRequest> => {
  let bytes = Buffer.alloc(0)
  for await (const chunk of relay.iterator({ destroyOnReturn: false })) {
    bytes = Buffer.concat([bytes, chunk])
    if (bytes.length >= LENGTH_BYTES && bytes.length >= LENGTH_BYTES + bytes.readUInt32BE()) break
  }
  return fromBinary(ServerCompatRequestSchema, bytes.subarray(LENGTH_BYTES))
}

/** Runs a node until the runner stops the relay. */
const serve = async (relay: Socket): Promise<void> => {
  const closed = once(relay, "close")
  const { useTls, serverCreds, clientTlsCert } = await readSettings(relay)
  const group = await SocketGroup.make({ size: 1, f: 0, autoClose: false })
  const save = (name: string, bytes: Uint8Array): string => {
    writeFileSync(join(group.folder, name), bytes, { mode: 0o600 })
    return join(group.folder, name)
  }
  try {
    const listenTls = useTls
      ? {
          cert: save("cert.pem", serverCreds!.cert),
          key: save("key.pem", serverCreds!.key),
          ...(clientTlsCert.length > 0 && { clientCa: save("ca.pem", clientTlsCert) })
        }
      : undefined
    group.update({ nodes: [{ id: 1, address: group.address(1), tls: useTls }] })
    // The suite cancels calls and reconnects faster than a single address normally may.
    await group.deploy(1, ConformanceProtocol, { listenTls, trustedProxies: ["127.0.0.1"] })
    const address = { host: "127.0.0.1", port: group.port(1) }
    const response = { ...address, ...(useTls && { pemCert: serverCreds!.cert }) }
    const bytes = toBinary(ServerCompatResponseSchema, create(ServerCompatResponseSchema, response))
    const length = Buffer.alloc(LENGTH_BYTES)
    length.writeUInt32BE(bytes.length)
    relay.resume().write(Buffer.concat([length, bytes]))
    await closed
  } finally {
    await group.close()
  }
}

/**
 * Runs the cases whose names match one of `patterns`, or all cases if there are no patterns.
 *
 * @returns the number of cases that passed
 * @throws Error with the runner's report if any case fails
 */
export const runConformanceSuite = async (patterns: ReadonlyArray<string>): Promise<number> => {
  const runner = await execute(process.execPath, [join(import.meta.dirname, "buildRunner.js")])
  const nodes: Array<Promise<void>> = []
  const server = createServer((relay) => nodes.push(serve(relay)))
  onTestFinished(() => void server.close())
  await once(server.listen(0, "127.0.0.1"), "listening")
  const { port } = server.address() as AddressInfo
  const { code, stdout, stderr } = await new Program(runner.trim(), [
    ...["--mode", "server", "--conf", join(import.meta.dirname, "config.yaml")],
    ...["--max-servers", "2", "--parallel", "4"],
    ...patterns.flatMap((pattern) => ["--run", pattern]),
    ...["--", "bash", "-c", `exec 3<>/dev/tcp/127.0.0.1/${port}; cat >&3; exec cat <&3`]
  ]).ended
  await Promise.all(nodes)
  if (code !== 0) throw new Error(`the conformance suite failed:\n${stdout}\n${stderr}`)
  return Number(/^(\d+) passed, 0 failed$/m.exec(stdout)?.[1])
}
