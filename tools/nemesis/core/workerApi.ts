/** The child's side of a worker's IPC channel. The runner must import only its types. */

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

/** Updates fields of the worker's `status` in the runner. */
export const publish = <Status>(status: Partial<Status>): void => send({ kind: "status", status })

/** Starts serving the runner's calls, and reports that the worker is ready. */
export const serve = (handlers: Handlers): void => {
  process.on("message", async ({ id, method, args }: ToWorker) =>
    send({ kind: "result", id, result: await handlers[method]!(...args) })
  )
  send({ kind: "ready" })
}
