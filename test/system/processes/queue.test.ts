/** Tests examples/queue over HTTP, as its README describes. */
import { expect, it } from "vitest"
import { findFreePorts, makeTempDir, runSource } from "../../support/processes/program.ts"

const makeServer = async () => {
  const folder = makeTempDir()
  const [port] = await findFreePorts(1)
  const url = `http://127.0.0.1:${port}`
  const env = { PORT: `${port}`, DATA_DIR: `${folder}/data-1` }
  const start = async () => {
    const program = runSource("examples/queue/server.ts", [], { env })
    expect((await program.started).split("\n")[0]).toBe(url)
    return program
  }
  const post = async (path: string, body: object) => {
    const headers = { "content-type": "application/json" }
    const init = { method: "POST", headers, body: JSON.stringify(body) }
    const response = await fetch(url + path, init)
    const sent = await response.text()
    return { status: response.status, ...(sent !== "" && JSON.parse(sent)) }
  }
  return { url, start, post }
}

it("the queue reassigns a job whose lease expired, and rejects the stale lease", async () => {
  const { url, start, post } = await makeServer()
  const first = await start()
  expect(await post("/jobs", { id: "mail-7", payload: "hi" })).toEqual({ status: 200, isNew: true })
  expect(await post("/jobs", { id: "mail-7", payload: "hi" })).toMatchObject({ isNew: false })
  expect(await post("/jobs", { payload: "no id" })).toMatchObject({ status: 400 })
  const taken = await post("/take", { worker: "ann", leaseMs: 1 })
  expect(taken).toMatchObject({ id: "mail-7", payload: "hi", attempts: 1 })
  await first.stop("SIGKILL")

  await start()
  // The lease has expired by now, but the job becomes available only after a one-second backoff.
  const again = async (): Promise<{ readonly lease: number }> => {
    const next = await post("/take", { worker: "bob" })
    return next.status === 204 ? again() : next
  }
  const { lease } = await again()
  const late = await post("/jobs/mail-7/finish", { lease: taken.lease })
  expect(late).toMatchObject({
    status: 409,
    message: expect.stringMatching(/^lease \d+ on job mail-7 is no longer valid$/)
  })
  const failed = await post("/jobs/mail-7/fail", { lease, error: "no such address" })
  expect(failed).toEqual({ status: "ready" })
  const ready = await fetch(`${url}/jobs?status=ready`)
  expect(await ready.json()).toMatchObject([{ id: "mail-7", error: "no such address" }])
})

it("the queue finishes any job whose ID it accepts, and pages past finished jobs", async () => {
  const { url, start, post } = await makeServer()
  await start()
  for (const id of [".", "..", "\ud800", "j".repeat(201)])
    expect(await post("/jobs", { id, payload: 1 })).toMatchObject({ status: 400 })
  const ids = ["j".repeat(200), "😀".repeat(200), "/%".repeat(100), "a b?c#d;e", "..."]
  for (const id of ids) await post("/jobs", { id, payload: 1 })
  const list = (query = {}) => fetch(`${url}/jobs?status=ready&${new URLSearchParams(query)}`)
  const jobs = (await (await list()).json()) as Array<{ id: string; atMs: number }>
  expect(jobs).toHaveLength(ids.length)
  expect((await list({ after: ids[0] })).status).toBe(400)

  for (const { id } of jobs) {
    const { lease } = await post("/take", { worker: "ann" })
    expect(await post(`/jobs/${encodeURIComponent(id)}/finish`, { lease })).toEqual({ status: 204 })
    if (id !== jobs[0]!.id) continue
    for (const [at, job] of jobs.entries()) {
      const page = await list({ after: job.id, atMs: job.atMs })
      expect(await page.json()).toEqual(jobs.slice(at + 1))
    }
  }
})
