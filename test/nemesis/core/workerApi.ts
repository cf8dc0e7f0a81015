/**
 * The child's side of the IPC channel between the nemesis and a worker process (see worker.ts). The
 * parent must import only types from this file, because loading it installs an exit handler.
 */
import { flushCompileCache } from "node:module"

export type Handlers = { readonly [method: string]: (...args: Array<any>) => unknown }

export interface ToWorker {
  readonly id: number
  readonly method: string
  readonly args: ReadonlyArray<unknown>
}
export type FromWorker =
  | { readonly kind: "ready" }
  | { readonly kind: "status"; readonly status: object }
  | { readonly kind: "result"; readonly id: number; readonly result: unknown }

const send = (message: FromWorker): void => void process.send!(message, () => {})
process.once("disconnect", () => process.exit(1))

/** Updates fields of `Worker.status` in the parent process. */
export const publish = <Status>(status: Partial<Status>): void => send({ kind: "status", status })

/** Starts serving the parent's calls, and reports that the worker is ready. */
export const serve = (handlers: Handlers): void => {
  process.on("message", async ({ id, method, args }: ToWorker) =>
    send({ kind: "result", id, result: await handlers[method]!(...args) })
  )
  // Node.js would save the cache on exit, but workers are killed.
  flushCompileCache()
  send({ kind: "ready" })
}
