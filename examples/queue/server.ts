/**
 * One instance: PORT=8001 SELF=1 NODES=127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103. On several
 * machines all of them need the same QUORATE_SECRET.
 */
import Fastify from "fastify"
import { byTime, type Job, queue } from "./queue.ts"

const { PORT = "8001", SELF = "1", NODES, DATA = `data-${SELF}` } = process.env
const node = await queue.start({ nodes: NODES, self: SELF, data: DATA })
// An instance cannot go on if its disk is full, for example. Something must start it again.
node.stopped.catch(({ message }) => {
  console.error(message)
  process.exit(1)
})

const text = { type: "string", minLength: 1, maxLength: 200 }
const natural = { type: "integer", minimum: 0 }
const taking = (required: ReadonlyArray<string>, properties: object) => ({
  schema: { body: { type: "object", required, properties } }
})
type Input<Name extends "add" | "take"> = Parameters<(typeof node)[Name]>[0]
interface OfJob {
  readonly Params: { readonly id: string }
}
interface Leased extends OfJob {
  readonly Body: { readonly lease: number; readonly error: string }
}

const app = Fastify()
app.post<{ Body: Input<"add"> }>(
  "/jobs",
  taking(["id", "payload"], { id: text, delayMs: natural, attemptsMax: natural }),
  ({ body }) => node.add(body)
)
app.post<{ Body: Input<"take"> }>(
  "/take",
  taking(["worker"], { worker: text, leaseMs: natural }),
  async ({ body }, reply) => (await node.take(body)) ?? reply.code(204).send()
)
app.post<Leased>(
  "/jobs/:id/finish",
  taking(["lease"], { lease: natural }),
  async ({ params, body }, reply) => {
    await node.finish({ ...params, lease: body.lease })
    return reply.code(204).send()
  }
)
app.post<Leased>(
  "/jobs/:id/fail",
  taking(["lease", "error"], { lease: natural, error: text }),
  ({ params, body }) => node.fail({ ...params, ...body })
)
app.post<OfJob>("/jobs/:id/revive", async ({ params }, reply) => {
  await node.revive(params)
  return reply.code(204).send()
})
/** A page of 50 jobs, the oldest first. The next one begins after the last `id`. */
app.get<{ Querystring: { readonly status?: Job["status"]; readonly after?: string } }>(
  "/jobs",
  ({ query: { status = "dead", after } }, reply) => {
    const { jobs } = node.state
    const last = after === undefined ? undefined : jobs.get(after)
    const page = byTime(jobs, { only: [status], after: last && [after!, last], limit: 50 })
    reply.send(Array.from(page, ([id, job]) => ({ id, ...job })))
  }
)

// Fastify answers all requests that it has taken. Then another instance takes over.
process.once("SIGTERM", async () => {
  await app.close()
  await node.stop()
  process.exit()
})
console.log(await app.listen({ port: Number(PORT), host: "127.0.0.1" }))
const address = NODES?.split(",")[Number(SELF) - 1] ?? "127.0.0.1:7100"
console.log(`see what it has: npx quorate state ${address}`)
