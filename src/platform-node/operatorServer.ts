/**
 * The endpoint on which a node's own operator lists, retries and discards its calls.
 *
 * The node listens on a loopback port, and writes that port and a random token to a file in its
 * data directory that only its user can read. Every request must carry the token, because any local
 * user or proxy can reach the port. A Unix socket would need no token, but its path is limited to
 * about 100 bytes, and tools that copy a directory fail on it.
 *
 * @source Bitcoin Core's and Tor's cookie authentication
 */
import { randomBytes, timingSafeEqual } from "node:crypto"
import { once } from "node:events"
import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { createServer, type IncomingMessage, type Server } from "node:http"
import type { AddressInfo } from "node:net"
import { join } from "node:path"
import { json } from "node:stream/consumers"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { getErrorMessage } from "../base/errorMessage.ts"
import type { CallOperator } from "../runtime/host/callOperator.ts"
import type { LogPrinter } from "../runtime/telemetry/operatorLog.ts"
import { OPERATOR_FILE } from "./files/directoryLock.ts"

export const OperatorFile = Schema.Struct({ port: Schema.Int, token: Schema.String })
/** The body of a request. The response is a `CallList`, a list of keys, or the text of an error. */
export const OperatorRequest = Schema.Struct({
  action: Schema.Literals(["list", "retry", "discard"]),
  keys: Schema.Array(Schema.String)
})

const CONNECTIONS_MAX = 64

/** Serves the operator until the scope closes. If that fails, the node still serves clients. */
export const serveOperator = (dataDir: string, operator: CallOperator, print: LogPrinter) => {
  const path = join(dataDir, OPERATOR_FILE)
  const token = randomBytes(32).toString("hex")
  const server = makeServer(operator, token)
  const open = async (): Promise<void> => {
    await once(server.listen(0, "127.0.0.1").unref(), "listening")
    const { port } = server.address() as AddressInfo
    mkdirSync(dataDir, { recursive: true, mode: 0o700 })
    // The mode applies only to a new file.
    rmSync(path, { force: true })
    writeFileSync(path, JSON.stringify({ port, token }), { mode: 0o600, flag: "wx" })
  }
  const warn = (error: unknown): void =>
    print("Warn", `"quorate calls" is unavailable: ${getErrorMessage(error)}`, {
      reason: "operator"
    })
  server.on("error", warn)
  const close = Effect.try(() => {
    server.close().closeAllConnections()
    rmSync(path, { force: true })
  })
  return Effect.acquireRelease(
    Effect.promise(() => open().catch(warn)),
    () => Effect.ignore(close)
  )
}

const makeServer = (operator: CallOperator, token: string): Server => {
  const expected = Buffer.from(`Bearer ${token}`)
  const answer = async (request: IncomingMessage): Promise<[status: number, body: unknown]> => {
    const presented = Buffer.from(request.headers.authorization ?? "")
    if (presented.length !== expected.length || !timingSafeEqual(presented, expected))
      return [401, "invalid token: the data directory does not belong to the running node"]
    try {
      const { action, keys } = Schema.decodeUnknownSync(OperatorRequest)(await json(request))
      return [200, action === "list" ? operator.list() : await operator.operate(action, keys)]
    } catch (error) {
      return [400, getErrorMessage(error)]
    }
  }
  const server = createServer(async (request, response) => {
    const [status, body] = await answer(request)
    response.writeHead(status, { connection: "close" }).end(JSON.stringify(body))
  })
  server.maxConnections = CONNECTIONS_MAX
  return server
}
