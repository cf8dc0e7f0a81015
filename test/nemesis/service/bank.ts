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
export interface Payment extends Operation {
  readonly from: number
  readonly to: number
  readonly amount: number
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
      pay: (state, { from, to, amount, ...operation }: Payment) => {
        const [payer, payee] = [ACCOUNTS[from]!, ACCOUNTS[to]!]
        if (state.accounts[payer]! < amount)
          throw new RejectedError(`${payer} has insufficient funds`)
        state.accounts[payer]! -= amount
        state.accounts[payee]! += amount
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
  balances: ACCOUNTS.map((name) => accounts[name]!),
  seats: Object.fromEntries(seats.entries()),
  runs: Object.fromEntries(runs.entries()),
  moves
})
export type BankSummary = ReturnType<typeof summarize>

/** An operation as its client observed it. */
export interface ObservedOperation {
  readonly input: (Operation & { readonly seat: string }) | Payment
  readonly outcome: "done" | "refused"
}

/** Describes the first anomaly in a state that was read after `operations` had completed. */
export const findAnomalies = (
  { balances, seats, runs, moves }: BankSummary,
  operations: Iterable<ObservedOperation>,
  upgrades: number
): string | undefined => {
  const money = balances.reduce((sum, balance) => sum + balance)
  if (money !== ACCOUNTS.length * MONEY)
    return `total balance is ${money}, expected ${ACCOUNTS.length * MONEY}`
  if (moves > upgrades) return `too many state migrations: ${moves} in ${upgrades} upgrades`
  const twice = Object.entries(runs).find(([, times]) => times > 1)
  if (twice !== undefined) return `${twice[0]} was executed ${twice[1]} times`
  for (const { input, outcome } of operations) {
    const { id } = input
    const hasRun = runs[id] !== undefined
    if (outcome === "done" && !hasRun) return `${id} was acknowledged but is missing from the state`
    if (outcome === "refused" && hasRun) return `${id} was rejected but was executed`
    if (hasRun && "seat" in input && seats[input.seat] !== id)
      return `${id} booked ${input.seat}, but its owner is ${seats[input.seat]}`
  }
  return undefined
}

/** Returns the balances that follow from the acknowledged payments. */
export const computeBalances = (operations: Iterable<ObservedOperation>): ReadonlyArray<number> => {
  const balances = ACCOUNTS.map(() => MONEY)
  for (const { input, outcome } of operations) {
    if (outcome !== "done" || "seat" in input) continue
    balances[input.from]! -= input.amount
    balances[input.to]! += input.amount
  }
  return balances
}
