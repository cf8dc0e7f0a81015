/** The Fastify application: authentication, validation, CORS, and both services on one router. */
import { Code, ConnectError, cors, createContextKey, type Interceptor } from "@connectrpc/connect"
import { connectNodeAdapter } from "@connectrpc/connect-node"
import { createValidateInterceptor } from "@connectrpc/validate"
import { fastifyCors } from "@fastify/cors"
import { Effect } from "effect"
import { type FastifyInstance, fastify } from "fastify"
import { ConnectRoutes } from "quorate/platform-node"
import { Account } from "./gen/guestbook/v1/guestbook_pb.ts"
import { GuestbookNode } from "./node.ts"

/** A real application would verify signed tokens, or ask its identity provider. */
const USERS = new Map([
  ["Bearer ann-token", "ann"],
  ["Bearer bob-token", "bob"]
])

const USER = createContextKey("")

const authenticate: Interceptor = (next) => (request) => {
  const user = USERS.get(request.header.get("authorization") ?? "")
  if (user === undefined) throw new ConnectError("missing or invalid token", Code.Unauthenticated)
  request.contextValues.set(USER, user)
  return next(request)
}

/** Creates the application of one node. Pages from `origin` may call it. */
export const makeApp = (origin: string) => {
  const guestbook = ConnectRoutes.make(GuestbookNode, {
    identify: ({ values }) => ({ user: values.get(USER) })
  })
  // By default, Fastify lets an unauthenticated client take forever to send a request.
  const app = fastify({ requestTimeout: 30_000 })
  // TCP keepalives end the calls of clients that have become unreachable.
  app.server.on("connection", (socket) => socket.setKeepAlive(true, 20_000))
  app.register(fastifyCors, {
    origin: [origin],
    methods: [...cors.allowedMethods],
    allowedHeaders: [...cors.allowedHeaders, "Authorization"],
    exposedHeaders: [...cors.exposedHeaders],
    // Browsers may cache the response to a preflight request for two hours.
    maxAge: 7_200
  })
  const serve = connectNodeAdapter({
    interceptors: [authenticate, createValidateInterceptor()],
    // Connect reads a request before the interceptors run, so limit its size.
    readMaxBytes: 65_536,
    routes: (router) => {
      guestbook.register(router)
      router.service(Account, { getUser: (_, { values }) => ({ name: values.get(USER) }) })
    }
  })
  // Connect reads the body and writes the response itself.
  app.removeAllContentTypeParsers()
  app.addContentTypeParser("*", (_request, _body, done) => done(null))
  app.post("/*", (request, reply) => {
    for (const [name, value] of Object.entries(reply.getHeaders()))
      if (value !== undefined) reply.raw.setHeader(name, value)
    serve(request.raw, reply.hijack().raw)
  })
  return { app, guestbook }
}

/** Serves an application on a loopback port until the scope closes. */
export const listen = (app: FastifyInstance, port: number) =>
  Effect.acquireRelease(
    Effect.promise(() => app.listen({ host: "127.0.0.1", port })),
    () =>
      Effect.promise(() => {
        // A browser's open connection would otherwise delay the shutdown.
        AbortSignal.timeout(2_000).onabort = () => app.server.closeAllConnections()
        return app.close()
      })
  )
