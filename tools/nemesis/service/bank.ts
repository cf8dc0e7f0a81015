/**
 * The replicated service that the `service` scenario tests. Its state records every execution, so
 * an audit can detect lost and duplicated operations after any fault.
 */
import { randomBytes } from "node:crypto"
import { Table } from "quorate"
import {
  RejectedError,
  type ReplicatedService,
  replicated,
  type ServiceTypes
} from "quorate-replicated"

const ACCOUNTS = ["ann", "bob", "cid", "eve"]
const MONEY = 1_000
const TICK_MS = 200
export const LOAD_BYTES = 500_000

export interface Bank {
  /** The balance of each account. */
  readonly accounts: Record<string, number>
  /** The ID of the operation that booked each seat. */
  readonly seats: Table<string>
  /** The number of times that each operation was executed. */
  readonly runs: Table<number>
  /** Padding that grows the state to the size given by `--megabytes`. */
  readonly ballast: Table<Uint8Array>
  ticks: number
  nextMs: number
  /** The number of state migrations. */
  moves: number
}

interface Operation {
  readonly id: string
}
interface Payment extends Operation {
  readonly from: number
  readonly to: number
}

const recordExecution = ({ runs }: Bank, { id }: Operation): void => {
  runs.set(id, (runs.get(id) ?? 0) + 1)
}

const makeFirst = () =>
  replicated({
    name: "bank",
    state: (): Bank => ({
      accounts: Object.fromEntries(ACCOUNTS.map((name) => [name, MONEY])),
      seats: new Table(),
      runs: new Table(),
      ballast: new Table(),
      ticks: 0,
      nextMs: 0,
      moves: 0
    }),
    commands: {
      book: (state, { seat, ...operation }: Operation & { readonly seat: string }) => {
        if (state.seats.get(seat) !== undefined) throw new RejectedError(`${seat} is taken`)
        state.seats.set(seat, operation.id)
        recordExecution(state, operation)
      },
      pay: (state, { from, to, ...operation }: Payment) => {
        const [payer, payee] = [ACCOUNTS[from]!, ACCOUNTS[to]!]
        if (state.accounts[payer] === 0) throw new RejectedError(`${payer} has insufficient funds`)
        state.accounts[payer]!--
        state.accounts[payee]!++
        recordExecution(state, operation)
      },
      load: ({ ballast }, { id }: Operation) => void ballast.set(id, randomBytes(LOAD_BYTES)),
      tick: (state) => {
        state.ticks++
        state.nextMs = Date.now() + TICK_MS
      }
    },
    scheduled: { tick: ({ nextMs }) => nextMs }
  })

type FirstBank = ReturnType<typeof makeFirst>
type BankCommands = FirstBank["definition"]["commands"]
type BankQueries = NonNullable<FirstBank["definition"]["queries"]>
type BankService = ReplicatedService<
  Bank,
  BankCommands,
  BankQueries,
  ServiceTypes<Bank, BankCommands, BankQueries>
>

export const makeBank = (version: number): FirstBank | BankService => {
  if (version === 1) return makeFirst()
  const previous = makeBank(version - 1) as BankService
  const migrate = (old: Bank): Bank => ({ ...old, moves: old.moves + 1 })
  return replicated({ ...previous.definition, version, previous, migrate })
}

/** Extracts the part of a replica's state that audits need. */
export const summarize = ({ accounts, seats, runs, moves }: Bank) => ({
  money: Object.values(accounts).reduce((sum, money) => sum + money, 0),
  seats: Object.fromEntries(seats.entries()),
  runs: Object.fromEntries(runs.entries()),
  moves
})
export type BankSummary = ReturnType<typeof summarize>

/** An operation as its client observed it. */
export interface ObservedOperation {
  readonly id: string
  /** Set for bookings. */
  readonly seat?: string | undefined
  outcome: "done" | "refused" | "unknown"
}

/** Describes the first anomaly in a state that was read after `operations` had completed. */
export const findAnomalies = (
  { money, seats, runs, moves }: BankSummary,
  operations: Iterable<ObservedOperation>,
  upgrades: number
): string | undefined => {
  if (money !== ACCOUNTS.length * MONEY)
    return `total balance is ${money}, expected ${ACCOUNTS.length * MONEY}`
  if (moves > upgrades) return `too many state migrations: ${moves} in ${upgrades} upgrades`
  const twice = Object.entries(runs).find(([, times]) => times > 1)
  if (twice !== undefined) return `${twice[0]} was executed ${twice[1]} times`
  for (const { id, seat, outcome } of operations) {
    const hasRun = runs[id] !== undefined
    if (outcome === "done" && !hasRun) return `${id} was acknowledged but is missing from the state`
    if (outcome === "refused" && hasRun) return `${id} was rejected but was executed`
    if (hasRun && seat !== undefined && seats[seat] !== id)
      return `${id} booked ${seat}, but its owner is ${seats[seat]}`
  }
  return undefined
}
