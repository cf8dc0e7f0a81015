/**
 * Runs one replica, configured as in PORT=8001 ID=1 NODES=127.0.0.1:7101,127.0.0.1:7102,...
 * Replicas on different machines must share the same QUORATE_SECRET.
 */
import Fastify from "fastify"
import { byTime, type Job, queue } from "./queue.ts"

const { PORT = "8001", ID = "1", NODES, DATA_DIR = `data-${ID}` } = process.env
const node = await queue.start({ nodes: NODES, id: ID, dataDir: DATA_DIR })
// A replica halts on a fatal error, such as a full disk. Exit so that a supervisor restarts it.
node.stopped.catch(({ message }) => {
  console.error(message)
  process.exit(1)
})

const text = { type: "string", minLength: 1, maxLength: 200 }
/** An ID must survive in a URL, which drops "." and ".." and cannot encode a lone surrogate. */
const id = { ...text, pattern: String.raw`^(?!\.\.?$)\P{Cs}+$` }
const natural = { type: "integer", minimum: 0 }
const withBody = (required: ReadonlyArray<string>, properties: object) => ({
  schema: { body: { type: "object", required, properties } }
})
type Input<Name extends "add" | "take"> = Parameters<(typeof node.commands)[Name]>[0]
interface JobRoute {
  readonly Params: { readonly id: string }
}
interface LeaseRoute extends JobRoute {
  readonly Body: { readonly lease: number; readonly error: string }
}

// Percent-encoding turns one character of an ID into at most 12.
const app = Fastify({ routerOptions: { maxParamLength: 12 * id.maxLength } })
app.post<{ Body: Input<"add"> }>(
  "/jobs",
  withBody(["id", "payload"], { id, delayMs: natural, attemptsMax: natural }),
  ({ body }) => node.commands.add(body)
)
app.post<{ Body: Input<"take"> }>(
  "/take",
  withBody(["worker"], { worker: text, leaseMs: natural }),
  async ({ body }, reply) => (await node.commands.take(body)) ?? reply.code(204).send()
)
app.post<LeaseRoute>(
  "/jobs/:id/finish",
  withBody(["lease"], { lease: natural }),
  async ({ params, body }, reply) => {
    await node.commands.finish({ ...params, lease: body.lease })
    return reply.code(204).send()
  }
)
app.post<LeaseRoute>(
  "/jobs/:id/fail",
  withBody(["lease", "error"], { lease: natural, error: text }),
  ({ params, body }) => node.commands.fail({ ...body, ...params })
)
app.post<JobRoute>("/jobs/:id/revive", async ({ params }, reply) => {
  await node.commands.revive(params)
  return reply.code(204).send()
})
/**
 * Lists 50 jobs, oldest first. For the next page, pass the last job's `id` as `after`, and its
 * `atMs`. The cursor is a position, so it stays valid when a worker takes or finishes that job.
 */
app.get<{ Querystring: { status?: Job["status"]; after?: string; atMs?: number } }>(
  "/jobs",
  {
    schema: {
      querystring: {
        type: "object",
        properties: { atMs: natural },
        dependencies: { after: ["atMs"] }
      }
    }
  },
  ({ query: { status = "dead", after, atMs } }, reply) => {
    const cursor = after === undefined ? undefined : ([after, { status, atMs } as Job] as const)
    const page = byTime(node.state.jobs, { only: [status], after: cursor, limit: 50 })
    reply.send(Array.from(page, ([id, job]) => ({ id, ...job })))
  }
)

// Drain the requests in flight before stopping the replica, which transfers leadership.
process.once("SIGTERM", async () => {
  await app.close()
  await node.stop()
  process.exit()
})
console.log(await app.listen({ port: Number(PORT), host: "127.0.0.1" }))
const address = NODES?.split(",")[Number(ID) - 1] ?? "127.0.0.1:7100"
console.log(`to inspect the state, run: npx quorate-replicated state ${address}`)
