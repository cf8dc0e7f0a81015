/** An instance of the bank, as the nemesis sees it. */
import { spawn } from "node:child_process"
import { fileURLToPath } from "node:url"
import { FaultyProcess } from "../core/process.ts"
import type { BankSummary } from "./bank.ts"
import type { FromReplica, Settings, ToReplica } from "./worker.ts"

const PROGRAM = fileURLToPath(new URL("./worker.ts", import.meta.url))
/** A process that stands still gives no answer. */
const REPLY_MS_MAX = 15_000

type Reply = Pick<Extract<FromReplica, { kind: "answer" }>, "outcome" | "told">
const UNKNOWN: Reply = { outcome: "unknown" }

export class BankReplica extends FaultyProcess {
  settings: Settings
  /** It has started, and takes orders. */
  isServing = false
  /** What its probe says. */
  isReady = false
  ticks = 0
  /** The job that runs here. 0: none. */
  job = 0
  /** The last lines of standard error. */
  errors = ""
  private readonly within: ReadonlyArray<string>
  private readonly waiting = new Map<number, (answer: Reply) => void>()
  private last = 0

  /** @param within a command that starts others on the machine of this instance */
  constructor(settings: Settings, within: ReadonlyArray<string>) {
    super()
    this.settings = settings
    this.within = within
  }

  /** Resolves once the instance takes part in the group. Rejects if it ends before. */
  start(): Promise<void> {
    const node = [process.execPath, "--conditions=quorate-source", PROGRAM]
    const [command, ...args] = [...this.within, ...node, JSON.stringify(this.settings)]
    const child = spawn(command!, args, { stdio: ["ignore", "inherit", "pipe", "ipc"] })
    this.child = child
    this.errors = ""
    child.stderr!.on("data", (text) => (this.errors = `${this.errors}${text}`.slice(-4_000)))
    return new Promise((resolve, reject) => {
      child.on("message", (news: FromReplica) => {
        this.hear(news)
        if (news.kind === "started") resolve()
      })
      child.once("exit", (code) => {
        this.isServing = false
        this.isReady = false
        this.job = 0
        for (const answer of this.waiting.values()) answer(UNKNOWN)
        const why = `instance ${this.settings.id} ended (${code}): ${this.errors}`
        reject(new Error(why))
      })
    })
  }

  run(command: "book" | "pay" | "load", input: object, once: string): Promise<Reply> {
    return this.ask((id) => ({ kind: "run", id, command, input, once }))
  }
  async read(): Promise<BankSummary | undefined> {
    return (await this.ask((id) => ({ kind: "read", id }))).told
  }
  setClock(aheadMs: number): void {
    this.settings = { ...this.settings, aheadMs }
    this.send({ kind: "clock", aheadMs })
  }

  /** It has started, and ended since. */
  get hasEnded(): boolean {
    return this.child !== undefined && !this.isAlive
  }
  private get isAlive(): boolean {
    return this.child?.exitCode === null && this.child.signalCode === null
  }

  private ask(orderOf: (id: number) => ToReplica): Promise<Reply> {
    if (!this.isServing) return Promise.resolve(UNKNOWN)
    const id = ++this.last
    const { promise, resolve } = Promise.withResolvers<Reply>()
    const timer = setTimeout(resolve, REPLY_MS_MAX, UNKNOWN)
    this.waiting.set(id, resolve)
    this.send(orderOf(id))
    return promise.finally(() => {
      clearTimeout(timer)
      this.waiting.delete(id)
    })
  }
  private send(order: ToReplica): void {
    if (this.child?.connected) this.child.send(order, () => {})
  }

  private hear(news: FromReplica): void {
    if (news.kind === "started") this.isServing = true
    else if (news.kind === "answer") this.waiting.get(news.id)?.(news)
    else if (news.kind === "job") this.job = news.fence
    else [this.isReady, this.ticks] = [news.isReady, news.ticks]
  }
}
