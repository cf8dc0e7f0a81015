/**
 * The memory of a node's clients: one account for each client, and the rule that admits its work.
 *
 * Whatever a client makes the node retain is charged to its account, in bytes plus an overhead. A
 * client may hold a share of the memory that is free. The more urgent the work, the larger the
 * share, so that a full account does not block the work that would free it.
 *
 * Invariants:
 * - Admission can fail, but a charge cannot. The bound is therefore soft.
 * - An empty account on an idle node admits any request.
 *
 * @source Choudhury and Hahne, Dynamic queue length thresholds for shared-memory packet switches,
 * IEEE/ACM Transactions on Networking, 1998
 */

import { assert } from "./assert.ts"
import { mark } from "./coverageMark.ts"

/** The memory of one entry besides its payload, as measured on V8 and rounded up. */
export const OVERHEAD = {
  message: 256,
  call: 1_024,
  /** The HTTP request of a standard client, and the call that the node makes on its behalf. */
  standardCall: 32_768,
  reply: 256,
  /** A session's record of a call that is not open, or of a range, and its checkpoint entry. */
  record: 256,
  /** A waiting read, or a call that waits for a stream's items. */
  poll: 8_192,
  stream: 16_384,
  /** A running Effect, with an allowance for what the application's code holds. */
  handler: 32_768,
  effect: 4_096
} as const

/** Returns the memory of a call's instance, with the small votes of all members. */
export const getInstanceBytes = (members: number): number => 2_048 + 256 * members

export const MEMORY_KINDS = [
  "messages",
  "calls",
  "reads",
  "streams",
  "replies",
  "handlers",
  "effects"
] as const
export type MemoryKind = (typeof MEMORY_KINDS)[number]
type Account = Record<MemoryKind | "total" | "wanted", number>

/** For each kind of work, the free memory must be this many times what the client holds. */
export const SHARES = {
  /** A queued message. Only other messages count, because it may carry an acknowledgment. */
  message: 16,
  /** A read or stream that waits. Only others of its kind count. */
  waiting: 16,
  /** The only item of a stream. Only reads and streams count. */
  item: 8,
  /** A new call. Reads and streams count only up to the share `waiting`. */
  new: 8,
  /** A call in which peers have voted. */
  started: 5,
  /** A reply, which is `started` work until the cached replies alone have filled the account. */
  reply: 8,
  /** A session's oldest call, or a call that reads or closes a stream. */
  freeing: 4
} as const
export type Work = keyof typeof SHARES

/**
 * The memory that always counts as free. Pending Effects can take all of the rest, and may need a
 * nested call in order to end.
 */
export const FREE_BYTES_MIN = 262_144

/**
 * The charges of one part of a node, such as an epoch. All parts share one capacity, and a client's
 * account is the sum of its charges in them.
 */
export class Memory {
  readonly capacity: number
  /** The sum of this part's charges. */
  usedBytes = 0
  /** Whether any part has refused work since the last {@link takeRefusals}. */
  private hasRefused = false
  private readonly parts: Array<Memory>
  private readonly accounts = new Map<string, Account>()
  /** The account that was charged last. It is kept while empty, because it will be used again. */
  private cachedAccount = { client: "", account: makeAccount() }

  constructor(capacity: number, parts: Array<Memory> = []) {
    this.capacity = capacity
    this.parts = parts
    parts.push(this)
    this.accounts.set("", this.cachedAccount.account)
  }

  /** Adds a part to the same node. */
  fork(): Memory {
    return new Memory(this.capacity, this.parts)
  }

  /** Removes this part and all of its charges from the node. */
  close(): void {
    if (this.parts.includes(this)) this.parts.splice(this.parts.indexOf(this), 1)
  }

  get freeBytes(): number {
    let free = this.capacity
    for (const { usedBytes } of this.parts) free -= usedBytes
    return Math.max(free, Math.min(FREE_BYTES_MIN, this.capacity))
  }

  /** Returns true if the client may hold `bytes` more for this kind of work. */
  hasRoom(client: string, work: Work, bytes = 0): boolean {
    if (work === "reply") {
      const isFull = SHARES.reply * this.getHeld(client, "replies") > this.freeBytes
      return !isFull && this.hasRoom(client, "started", bytes)
    }
    let total = 0
    let waiting = 0
    for (const { accounts } of this.parts) {
      const account = accounts.get(client)
      if (account === undefined) continue
      total += work === "message" ? account.messages : account.total
      waiting += account.reads + account.streams
    }
    const { freeBytes } = this
    if (work === "new") total -= Math.max(0, waiting - freeBytes / SHARES.waiting)
    const held = work === "waiting" || work === "item" ? waiting : total
    const wanted = Math.min(bytes, this.capacity / (2 * SHARES.waiting))
    return SHARES[work] * (held + wanted) <= freeBytes
  }

  /** Like {@link hasRoom}, but a refusal asks every part to free what it can. */
  admit(client: string, work: Work, bytes: number): boolean {
    if (this.hasRoom(client, work, bytes)) return true
    mark("event: full account")
    for (const part of this.parts) {
      part.hasRefused = true
      const account = part.accounts.get(client)
      if (account !== undefined) account.wanted = Math.max(account.wanted, bytes)
    }
    return false
  }

  /**
   * Returns the size of each account's largest refused request since the last time, or `undefined`
   * if the node has refused nothing.
   */
  takeRefusals(): ReadonlyMap<string, number> | undefined {
    if (!this.hasRefused) return undefined
    this.hasRefused = false
    const refusals = new Map<string, number>()
    for (const [client, account] of this.accounts) {
      refusals.set(client, account.wanted)
      account.wanted = 0
    }
    return refusals
  }

  /** A negative amount is a refund. */
  charge(client: string, kind: MemoryKind, bytes: number): void {
    const last = this.cachedAccount
    if (client !== last.client) {
      if (last.account.total === 0) this.accounts.delete(last.client)
      last.client = client
      last.account = this.accounts.get(client) ?? makeAccount()
      this.accounts.set(client, last.account)
    }
    const { account } = last
    // Most charges are for calls, and a named property is much faster than a computed one.
    const held = kind === "calls" ? (account.calls += bytes) : (account[kind] += bytes)
    account.total += bytes
    this.usedBytes += bytes
    assert(held >= 0, "a client must not be refunded more than it was charged")
  }

  getHeld(client: string, kind: MemoryKind | "total" = "total"): number {
    let held = 0
    for (const { accounts } of this.parts) held += accounts.get(client)?.[kind] ?? 0
    return held
  }

  /** Lists the clients that hold anything, the heaviest first. */
  listClients(): ReadonlyArray<string> {
    const clients = new Set(this.parts.flatMap(({ accounts }) => [...accounts.keys()]))
    const held = [...clients].map((client) => ({ client, bytes: this.getHeld(client) }))
    return held.sort((a, b) => b.bytes - a.bytes).flatMap((it) => (it.bytes > 0 ? it.client : []))
  }

  /** Returns the detail of every refusal. */
  explain(client: string): string {
    const kinds = MEMORY_KINDS.filter((kind) => this.getHeld(client, kind) > 0)
    const held = kinds.map((kind) => `${formatKiB(this.getHeld(client, kind))} in ${kind}`)
    const holdings = `it holds ${held.join(", ") || "nothing"}`
    return `the client's account is full: ${holdings}; ${formatKiB(this.freeBytes)} are free`
  }
}

const makeAccount = (): Account => ({
  total: 0,
  wanted: 0,
  messages: 0,
  calls: 0,
  reads: 0,
  streams: 0,
  replies: 0,
  handlers: 0,
  effects: 0
})

const formatKiB = (bytes: number): string => `${Math.ceil(bytes / 1_024)} KiB`
