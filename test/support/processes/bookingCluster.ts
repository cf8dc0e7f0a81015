/** Runs three replicas of examples/booking as processes that a test can kill and restart. */
import { rmSync } from "node:fs"
import { join } from "node:path"
import { findFreePorts, makeTempDir, type Program, runSource } from "./program.ts"

export const SIZE = 3

interface Booking {
  readonly seat: string
  readonly number: number
}

export class BookingCluster {
  private readonly folder = makeTempDir()
  private readonly running: Array<Program> = []
  private readonly nodes: string
  readonly ports: ReadonlyArray<number>

  private constructor(ports: ReadonlyArray<number>) {
    this.ports = ports.slice(0, SIZE)
    this.nodes = ports
      .slice(SIZE)
      .map((port) => `127.0.0.1:${port}`)
      .join(",")
  }

  static async open(): Promise<BookingCluster> {
    const cluster = new BookingCluster(await findFreePorts(2 * SIZE))
    await Promise.all(cluster.ports.map((_, i) => cluster.start(i)))
    return cluster
  }

  async start(i: number): Promise<void> {
    const env = {
      NODES: this.nodes,
      ID: `${i + 1}`,
      PORT: `${this.ports[i]}`,
      DATA_DIR: this.data(i)
    }
    this.running[i] = runSource("examples/booking/server.ts", [], { env, input: "open" })
    await this.running[i].started
  }
  async kill(i: number): Promise<void> {
    await this.running[i]!.stop("SIGKILL")
  }
  loseDisk(i: number): void {
    rmSync(this.data(i), { recursive: true })
  }
  data(i: number): string {
    return join(this.folder, `${i}`)
  }

  /** Books a seat at replica `i`. Resolves to `undefined` if the outcome is unknown. */
  async book(i: number, seat: string, user: string): Promise<Booking | "taken" | undefined> {
    const url = `http://127.0.0.1:${this.ports[i]}/book?seat=${seat}&user=${user}`
    const answer = await fetch(url, { method: "POST" }).catch(() => undefined)
    if (answer?.status === 409) return "taken"
    return answer?.status === 200 ? ((await answer.json()) as Booking) : undefined
  }
  /** Returns the owner of each seat according to replica `i`, which may be stale. */
  async owners(i: number): Promise<Record<string, string>> {
    const live = await fetch(`http://127.0.0.1:${this.ports[i]}/seats`)
    const reader = live.body!.getReader()
    let text = ""
    while (!text.includes("\n\n")) text += Buffer.from((await reader.read()).value!).toString()
    await reader.cancel()
    return JSON.parse(text.slice("data: ".length))
  }
}
