/** A replicated job queue with leases, delays, retries and dead letters. */
import { indexBy, RejectedError, replicated, Table } from "quorate-replicated"

export interface Job {
  readonly payload: unknown
  readonly status: "ready" | "leased" | "dead"
  /** When a ready job is due, when a leased job's lease expires, or when a dead job last failed. */
  readonly atMs: number
  readonly attempts: number
  readonly attemptsMax: number
  /** The worker that holds the lease, or that held it last. */
  readonly worker?: string
  /** The fencing token. It increases with each lease, so a slow worker presents a stale one. */
  readonly lease?: number
  readonly error?: string
}
const makeState = () => ({ jobs: new Table<Job>(), leases: 0, added: 0, done: 0 })
type State = ReturnType<typeof makeState>

/** Orders the jobs by status, then by time. */
export const byTime = indexBy((job: Job) => [job.status, job.atMs])

/** Exponential backoff, starting at one second. */
const backoffMs = (attempts: number) => 1000 * 2 ** (attempts - 1)

const fail = ({ jobs }: State, id: string, error: string) => {
  const job = jobs.get(id)!
  const status = job.attempts < job.attemptsMax ? "ready" : "dead"
  const atMs = status === "ready" ? Date.now() + backoffMs(job.attempts) : Date.now()
  jobs.set(id, { ...job, status, atMs, error })
  return { status }
}

/** @throws RejectedError if the job is no longer held under this lease */
const checkLease = ({ jobs }: State, id: string, lease: number) => {
  const job = jobs.get(id)
  if (job?.status !== "leased" || job.lease !== lease)
    throw new RejectedError(`lease ${lease} on job ${id} is no longer valid`)
}

export const queue = replicated({
  name: "queue",
  state: makeState,
  commands: {
    /** Adds a job unless its ID is already in the queue, so a caller can retry. */
    add: (state, job: { id: string; payload: unknown; delayMs?: number; attemptsMax?: number }) => {
      const { id, payload, delayMs = 0, attemptsMax = 5 } = job
      if (state.jobs.has(id)) return { isNew: false }
      state.jobs.set(id, {
        payload,
        status: "ready",
        atMs: Date.now() + delayMs,
        attempts: 0,
        attemptsMax
      })
      state.added++
      return { isNew: true }
    },
    /** Leases the job that has been due the longest, or returns `null` if no job is due. */
    take: (state, { worker, leaseMs = 30_000 }: { worker: string; leaseMs?: number }) => {
      const [next] = byTime(state.jobs, { from: ["ready"], to: ["ready", Date.now()] })
      if (next === undefined) return null
      const [id, job] = next
      const lease = ++state.leases
      const atMs = Date.now() + leaseMs
      const attempts = job.attempts + 1
      state.jobs.set(id, { ...job, status: "leased", atMs, attempts, worker, lease })
      return { id, payload: job.payload, attempts, lease, untilMs: atMs }
    },
    finish: (state, { id, lease }: { id: string; lease: number }) => {
      checkLease(state, id, lease)
      state.jobs.delete(id)
      state.done++
    },
    fail: (state, { id, lease, error }: { id: string; lease: number; error: string }) => {
      checkLease(state, id, lease)
      return fail(state, id, error)
    },
    /** Requeues a dead-lettered job and resets its attempt count. */
    revive: ({ jobs }, { id }: { id: string }) => {
      const job = jobs.get(id)
      if (job?.status !== "dead")
        throw new RejectedError(`cannot revive job ${id}: it is not dead-lettered`)
      jobs.set(id, { ...job, status: "ready", atMs: Date.now(), attempts: 0 })
    },
    /** Fails the jobs whose leases have expired, because their workers may have crashed. */
    expire: (state) => {
      for (const [id] of byTime(state.jobs, { from: ["leased"], to: ["leased", Date.now()] }))
        fail(state, id, "lease expired")
    }
  },
  scheduled: {
    expire: ({ jobs }) =>
      Array.from(byTime(jobs, { only: ["leased"], limit: 1 }), ([, { atMs }]) => atMs)
  }
})
