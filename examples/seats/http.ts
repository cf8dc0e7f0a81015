/** Serves Connect routes on `PORT` with HTTP/1.1, and on `GRPC_PORT` with HTTP/2. */
import { once } from "node:events"
import * as http from "node:http"
import * as http2 from "node:http2"
import type { Server } from "node:net"
import type { ConnectRouter } from "@connectrpc/connect"
import { connectNodeAdapter } from "@connectrpc/connect-node"
import { Effect } from "effect"
import { ReplicaError } from "quorate/runtime"

const { HOST = "127.0.0.1", PORT = "8001", GRPC_PORT = "9001" } = process.env

export const serve = Effect.fnUntraced(function* (routes: (router: ConnectRouter) => void) {
  // Without a limit, Connect reads requests of up to 4 GiB.
  const handler = connectNodeAdapter({ routes, readMaxBytes: 4_096 })
  // gRPC requires HTTP/2, and without TLS, Node.js serves only one HTTP version on each port.
  yield* listen(http.createServer(handler), PORT)
  yield* listen(http2.createServer(handler), GRPC_PORT)
  yield* Effect.log(`serving HTTP/1.1 on ${HOST}:${PORT} and HTTP/2 on ${HOST}:${GRPC_PORT}`)
})

const listen = (server: Server, port: string) =>
  Effect.acquireRelease(
    Effect.tryPromise({
      try: () => once(server.listen(Number(port), HOST), "listening"),
      catch: (error) =>
        new ReplicaError({
          location: `${HOST}:${port}`,
          reason: error instanceof Error ? error.message : String(error),
          hint: "check HOST, PORT and GRPC_PORT"
        })
    }),
    // Requests in flight may finish, but a stalled client must not prevent the shutdown.
    () => Effect.timeoutOption(close(server), "5 seconds")
  )

const close = (server: Server) => Effect.promise(() => server[Symbol.asyncDispose]())
