/** A child process that the nemesis calls over IPC. workerApi.ts implements the child's side. */
import { Process, type ProcessOptions } from "./process.ts"
import type { Run } from "./run.ts"
import type { FromWorker, Handlers, ToWorker } from "./workerApi.ts"

export class Worker<Api extends Handlers, Status> extends Process {
  /** True while the worker accepts calls. */
  isServing = false
  /** The fields that the worker has published since its last start. */
  status: Partial<Status> = {}

  private readonly pending = new Map<number, (result: unknown) => void>()
  private lastCall = 0

  constructor(run: Run, options: ProcessOptions) {
    super(run, { ...options, ipc: true })
  }

  /** Calls a handler. Returns `undefined` if the worker is down, exits or does not respond. */
  async call<Method extends keyof Api & string>(
    timeoutMs: number,
    method: Method,
    ...args: Parameters<Api[Method]>
  ): Promise<Awaited<ReturnType<Api[Method]>> | undefined> {
    if (!this.isServing) return undefined
    const id = ++this.lastCall
    const { promise, resolve } = Promise.withResolvers<any>()
    const timer = setTimeout(resolve, timeoutMs)
    this.pending.set(id, resolve)
    this.child?.send({ id, method, args } satisfies ToWorker, () => {})
    return promise.finally(() => {
      clearTimeout(timer)
      this.pending.delete(id)
    })
  }

  protected override whenReady(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.child!.on("message", (message: FromWorker) => {
      if (message.kind === "result") this.pending.get(message.id)?.(message.result)
      else if (message.kind === "status") Object.assign(this.status, message.status)
      else {
        this.isServing = true
        resolve()
      }
    })
    this.child!.once("close", () => {
      this.isServing = false
      this.status = {}
      for (const respond of this.pending.values()) respond(undefined)
    })
    return promise
  }
}
