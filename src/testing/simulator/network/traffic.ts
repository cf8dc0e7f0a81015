/** Counts the messages and bytes of a run, by sender, receiver and kind. */
import type { Endpoint } from "./endpoints.ts"

/** The messages of one kind that one endpoint has sent to another, including lost messages. */
export interface Traffic {
  readonly from: Endpoint
  readonly to: Endpoint
  /** The message kind, such as "phase", "retransmit" or "reply". */
  readonly kind: string
  readonly messages: number
  readonly bytes: number
}

export interface TrafficTotals {
  messages: number
  bytes: number
}

/** Counts the traffic in one direction between two endpoints. */
export class TrafficCounter {
  private readonly kinds = new Map<string, TrafficTotals>()

  add(kind: string, bytes: number): void {
    const amount = this.kinds.get(kind)
    if (amount === undefined) this.kinds.set(kind, { messages: 1, bytes })
    else {
      amount.messages++
      amount.bytes += bytes
    }
  }

  rows(from: Endpoint, to: Endpoint): ReadonlyArray<Traffic> {
    return [...this.kinds].map(([kind, amount]) => ({ from, to, kind, ...amount }))
  }
}

/** Sums messages and bytes by kind, in alphabetical order. */
export const sumTrafficByKind = (
  ...all: ReadonlyArray<ReadonlyArray<Omit<Traffic, "from" | "to">>>
): { readonly [kind: string]: Readonly<TrafficTotals> } => {
  const sums = new Map<string, TrafficTotals>()
  for (const { kind, messages, bytes } of all.flat()) {
    const sum = sums.get(kind) ?? { messages: 0, bytes: 0 }
    sums.set(kind, { messages: sum.messages + messages, bytes: sum.bytes + bytes })
  }
  return Object.fromEntries([...sums].sort(([a], [b]) => (a < b ? -1 : 1)))
}

/** Returns the traffic between two readings of the same network. */
export const diffTraffic = (
  before: ReadonlyArray<Traffic>,
  now: ReadonlyArray<Traffic>
): ReadonlyArray<Traffic> => {
  const nameOf = ({ from, to, kind }: Traffic): string => `${from} ${to} ${kind}`
  const known = new Map(before.map((row) => [nameOf(row), row]))
  return now.flatMap((row) => {
    const old = known.get(nameOf(row)) ?? { messages: 0, bytes: 0 }
    if (row.messages === old.messages) return []
    return [{ ...row, messages: row.messages - old.messages, bytes: row.bytes - old.bytes }]
  })
}
