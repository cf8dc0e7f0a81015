/** Key-value store clients that detect lost and duplicated writes. */
import type { Client } from "./paxosCluster.ts"

/** The value that a key must have when the workload ends. */
export interface ExpectedEntry {
  readonly key: string
  readonly value: string
}

/** A client that executes one command at a time. */
interface Writer {
  readonly step: (turn: number) => Promise<void>
  /** Returns the key's expected final value. Call this only after all writers have stopped. */
  readonly held: () => ExpectedEntry
}

/**
 * Increments its own key by cycling through `cas`, `get` and `put`. The reads detect a lost write
 * or a `put` that was executed again later. A `cas` that is executed twice returns "conflict".
 */
class Counter implements Writer {
  private readonly client: Client
  private readonly key: string
  private value = 0

  private constructor(client: Client, key: string) {
    this.client = client
    this.key = key
  }

  static async begin(client: Client, key: string): Promise<Counter> {
    const counter = new Counter(client, key)
    await counter.expect(`put ${key} 0`, "ok")
    return counter
  }

  held(): ExpectedEntry {
    return { key: this.key, value: String(this.value) }
  }

  async step(turn: number): Promise<void> {
    const { key, value } = this
    if (turn % 3 === 1) return await this.expect(`get ${key}`, String(value))
    const next = value + 1
    await this.expect(turn % 3 === 0 ? `cas ${key} ${value} ${next}` : `put ${key} ${next}`, "ok")
    this.value = next
  }

  private async expect(line: string, answer: string): Promise<void> {
    const got = await this.client.execute(line)
    if (got !== answer) throw new Error(`"${line}" gave "${got}", not "${answer}"`)
  }
}

/**
 * A key that two clients toggle between "up" and "down" while counting their successful moves. A
 * lost or duplicated move makes the counts inconsistent with the final value.
 */
class Ball {
  private readonly key: string
  private ups = 0
  private downs = 0

  private constructor(key: string) {
    this.key = key
  }

  static async begin(client: Client, key: string): Promise<Ball> {
    await client.execute(`put ${key} down`)
    return new Ball(key)
  }

  player(client: Client): Writer {
    const push = async (from: string, to: string): Promise<number> =>
      (await client.execute(`cas ${this.key} ${from} ${to}`)) === "ok" ? 1 : 0
    return {
      step: async (turn) => {
        const rises = turn % 2 === 0
        const moved = rises ? await push("down", "up") : await push("up", "down")
        if (rises) this.ups += moved
        else this.downs += moved
      },
      held: () => {
        const { key, ups, downs } = this
        if (ups === downs) return { key, value: "down" }
        return { key, value: ups === downs + 1 ? "up" : `${ups} times up, ${downs} times down` }
      }
    }
  }
}

/** Several clients reconnect in arbitrary order, so their retries arrive in a different order. */
const CLIENTS = 4
const COUNTERS = 2
const BALLS = 6

/** Keeps many commands in flight from a few clients until `stop` is called. */
export class Writers {
  /** The number of completed commands. */
  answered = 0
  private readonly writers: ReadonlyArray<Writer>
  private readonly running: Promise<unknown>
  private stopping = false
  private waiting: Array<{ readonly count: number; readonly resolve: () => void }> = []

  private constructor(writers: ReadonlyArray<Writer>) {
    this.writers = writers
    this.running = Promise.all(writers.map((writer) => this.run(writer)))
    this.running.catch(() => {})
  }

  static async start(makeClient: () => Client): Promise<Writers> {
    const clients = Array.from({ length: CLIENTS }, makeClient)
    const client = (i: number): Client => clients[i % CLIENTS]!
    const counters = await Promise.all(
      Array.from({ length: COUNTERS }, (_, i) => Counter.begin(client(i), `counter-${i}`))
    )
    const balls = await Promise.all(
      Array.from({ length: BALLS }, (_, i) => Ball.begin(client(i), `ball-${i}`))
    )
    const players = balls.flatMap((ball, i) => [ball.player(client(i)), ball.player(client(i + 1))])
    return new Writers([...counters, ...players])
  }

  /** Waits until `count` more commands have completed. Rejects if any result is wrong. */
  async more(count: number): Promise<void> {
    const reached = new Promise<void>((resolve) => {
      this.waiting.push({ count: this.answered + count, resolve })
    })
    await Promise.race([reached, this.running])
  }

  /** Stops after the commands in flight, and returns the expected value of each key. */
  async stop(): Promise<ReadonlyArray<ExpectedEntry>> {
    this.stopping = true
    await this.running
    return this.writers.map((writer) => writer.held())
  }

  private async run(writer: Writer): Promise<void> {
    for (let turn = 0; !this.stopping; turn++) {
      await writer.step(turn)
      this.answered++
      const due = this.waiting.filter(({ count }) => count <= this.answered)
      this.waiting = this.waiting.filter(({ count }) => count > this.answered)
      for (const { resolve } of due) resolve()
    }
  }
}
