/** Clients of the apps/pbft ledger that detect lost and duplicated payments. */
import { StateMachine } from "quorate"
import { OPENING_TOKENS, TOKENS } from "../../../apps/pbft/ledger.ts"
import { type Balance, Ledger } from "../../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { LONG_TIMEOUT } from "../eventually.ts"
import type { Client, PbftCluster } from "./pbftCluster.ts"

const bank = StateMachine.client(Ledger, Pbft, LONG_TIMEOUT)

interface Account {
  readonly name: string
  tokens: number
}

/** A client that owns two accounts, and moves tokens between them, one call at a time. */
class Payer {
  private readonly client: Client
  private from: Account
  private to: Account

  constructor(client: Client, name: string) {
    this.client = client
    this.from = { name: `${name}-a`, tokens: OPENING_TOKENS }
    this.to = { name: `${name}-b`, tokens: OPENING_TOKENS }
  }

  async open(): Promise<void> {
    for (const { name, tokens } of [this.from, this.to])
      expectTokens(`new account ${name}`, await this.client(bank.open({ name })), tokens)
  }

  /** Transfers one token. Checking the returned balance also verifies all earlier payments. */
  async pay(): Promise<void> {
    if (this.from.tokens === 0) [this.from, this.to] = [this.to, this.from]
    const [from, to] = [this.from, this.to]
    from.tokens--
    to.tokens++
    const balance = await this.client(bank.transfer({ from: from.name, to: to.name, tokens: 1 }))
    expectTokens(`payer ${from.name}`, balance, from.tokens)
  }

  async check(): Promise<void> {
    for (const { name, tokens } of [this.from, this.to])
      expectTokens(`account ${name}`, await this.client(bank.getBalance({ name })), tokens)
    expectTokens("the ledger", await this.client(bank.getTotal({})), TOKENS)
  }
}

const expectTokens = (holder: string, { tokens }: Balance, expected: number): void => {
  if (tokens !== expected) throw new Error(`${holder} has ${tokens} tokens; expected ${expected}`)
}

/** Eight clients that make payments until `stop` is called. */
export class Payers {
  private readonly payers: ReadonlyArray<Payer>
  private readonly running: Promise<unknown>
  private stopping = false
  private answered = 0
  private answeredMs = performance.now()
  private longestMs = 0
  private readonly waiting = new Set<{ readonly count: number; readonly reached: () => void }>()

  constructor(cluster: PbftCluster) {
    this.payers = Array.from({ length: 8 }, (_, i) => new Payer(cluster.client(), `payer-${i}`))
    this.running = Promise.all(this.payers.map((payer) => this.run(payer)))
    this.running.catch(() => {})
  }

  /**
   * Waits until `count` more calls have completed. Rejects if any result is wrong.
   * @returns A description of the longest gap between responses since this method last returned.
   */
  async more(count: number): Promise<string> {
    const reached = new Promise<void>((reached) => {
      this.waiting.add({ count: this.answered + count, reached })
    })
    await Promise.race([reached, this.running])
    const longestMs = this.longestMs
    this.longestMs = 0
    return `${Math.round(longestMs)} ms without an answer`
  }

  /** Stops after the payments in flight, and verifies all balances. */
  async stop(): Promise<void> {
    this.stopping = true
    await this.running
    await Promise.all(this.payers.map((payer) => payer.check()))
  }

  private async run(payer: Payer): Promise<void> {
    await payer.open()
    this.count()
    while (!this.stopping) {
      await payer.pay()
      this.count()
    }
  }

  private count(): void {
    const nowMs = performance.now()
    this.longestMs = Math.max(this.longestMs, nowMs - this.answeredMs)
    this.answeredMs = nowMs
    this.answered++
    for (const waiter of this.waiting) {
      if (waiter.count > this.answered) continue
      this.waiting.delete(waiter)
      waiter.reached()
    }
  }
}
