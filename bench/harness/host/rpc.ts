/** Calls between the processes of a benchmark, whose arguments and results are JSON. */
import { getErrorMessage } from "../../../src/base/errorMessage.ts"

type Methods = { readonly [name: string]: (...args: any) => unknown }

export interface Request {
  readonly id: number
  readonly method: string
  readonly args: ReadonlyArray<unknown>
}
export interface Response {
  readonly id: number
  readonly result?: unknown
  readonly error?: string
}

/** Each side of a connection to a host sends at least one line in this time. */
export const HEARTBEAT_MS = 2_000

/** Like `JSON.stringify`, but preserves `Infinity`, which is the latency of a lost call. */
export const toJson = (value: unknown, indent?: number): string =>
  JSON.stringify(value, (_, it) => (it === Infinity ? JSON.rawJSON("1e999") : it), indent)

export const respond = async (methods: Methods, request: Request): Promise<Response> => {
  const { id, method, args } = request
  try {
    return { id, result: await methods[method]!(...args) }
  } catch (error) {
    return { id, error: getErrorMessage(error) }
  }
}

export type Call<M extends Methods> = <K extends keyof M & string>(
  method: K,
  ...args: Parameters<M[K]>
) => Promise<Awaited<ReturnType<M[K]>>>

export class Caller<M extends Methods> {
  private readonly send: (request: Request) => void
  private readonly pending = new Map<number, (response: Omit<Response, "id">) => void>()
  private lastId = 0
  private failure: string | undefined

  constructor(send: (request: Request) => void) {
    this.send = send
  }

  readonly call: Call<M> = (method, ...args) =>
    new Promise((resolve, reject) => {
      if (this.failure !== undefined) return reject(new Error(this.failure))
      this.pending.set(++this.lastId, ({ result, error }) =>
        error === undefined ? resolve(result as never) : reject(new Error(error))
      )
      this.send({ id: this.lastId, method, args })
    })

  receive(response: Response): void {
    this.pending.get(response.id)?.(response)
    this.pending.delete(response.id)
  }

  /** Fails all pending and future calls, with the first reason that was given. */
  fail(reason: string): void {
    const error = (this.failure ??= reason)
    for (const id of this.pending.keys()) this.receive({ id, error })
  }
}
