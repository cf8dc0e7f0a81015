/**
 * Runs threshold signatures in a worker thread. Verifying one takes milliseconds, and WebAssembly
 * cannot use the libuv thread pool, so on the main thread it would delay every other message.
 *
 * The worker's queue is bounded. When it is full, the calling thread runs the job itself, which
 * loses no job and stops the node from reading more input until the job has finished.
 *
 * No input from a peer can make a job throw. If the worker fails anyway, its unhandled `error`
 * event ends the process, which is better than a node that waits forever for a signature.
 */
import { createHash } from "node:crypto"
import { once } from "node:events"
import { extname } from "node:path"
import { Worker } from "node:worker_threads"
import { Fifo } from "../base/fifo.ts"
import type { ThresholdScheme } from "../base/ports.ts"
import { loadCurve } from "./curve.ts"
import { type Job, runJob } from "./job.ts"

/** The limit on queued jobs, which exceeds one verification per member of the largest group. */
const JOBS_MAX = 4096

export interface WorkerScheme extends ThresholdScheme {
  /** Stops the worker. The callbacks of unfinished jobs are never called. */
  readonly close: () => Promise<unknown>
}

export const hashMessage = (message: Uint8Array): Uint8Array =>
  createHash("sha256").update(message).digest()

/** Copies a view, because `postMessage` would otherwise clone the whole underlying buffer. */
const copy = (bytes: Uint8Array): Uint8Array => new Uint8Array(bytes)

export const startWorkerScheme = async (jobsMax = JOBS_MAX): Promise<WorkerScheme> => {
  const curve = await loadCurve()
  // The file is worker.ts in the repository and worker.js in the published package.
  const self = new URL(import.meta.url)
  // The worker needs none of the process's flags, and some, such as --input-type, would break it.
  const worker = new Worker(new URL(`worker${extname(self.pathname)}`, self), { execArgv: [] })
  await once(worker, "message")
  const callbacks = new Fifo<(result: unknown) => void>()
  worker.on("message", (result) => callbacks.shift()!(result))

  const submit = <A>(job: Job, done: (result: A) => void): void => {
    if (callbacks.length >= jobsMax) return done(runJob(curve, job) as A)
    callbacks.push(done as (result: unknown) => void)
    worker.postMessage(job)
  }
  return {
    sign: (keyShare, message, done) => submit(["sign", copy(keyShare), hashMessage(message)], done),
    verify: ({ key, message, signature }, done) =>
      submit(["verify", copy(key), hashMessage(message), copy(signature)], done),
    verifySync: ({ key, message, signature }) => curve.verify(key, hashMessage(message), signature),
    combine: (shares, done) => {
      const copies = shares.map(({ author, signature }) => ({ author, signature: copy(signature) }))
      submit(["combine", copies], done)
    },
    close: () => worker.removeAllListeners("message").terminate()
  }
}
