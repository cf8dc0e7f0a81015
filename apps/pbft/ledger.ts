/**
 * A token ledger that demonstrates Byzantine fault tolerance: a faulty replica can neither create
 * tokens nor transfer a client's tokens.
 */
import { Code, ConnectError } from "@connectrpc/connect"
import { type ReadOnly, StateMachine, Table } from "quorate"
import { Ledger } from "../../gen/pbft/v1/applications_pb.ts"

interface Account {
  /** The public key of the client that opened the account, in hexadecimal. */
  readonly owner: string
  readonly tokens: number
  /** The cluster time at which the balance last changed. */
  readonly changedMs: number
}

/** The total supply, which no operation changes. Initially the treasury holds all tokens. */
export const TOKENS = 1_000_000
/** The number of tokens that a new account receives from the treasury. */
export const OPENING_TOKENS = 100
const TREASURY = ""
const NAME_LENGTH_MAX = 128

const toOwner = (clientKey: Uint8Array): string => Buffer.from(clientKey).toString("hex")

const find = (accounts: ReadOnly<Table<Account>>, name: string): Account => {
  const account = accounts.get(name)
  if (account === undefined) throw new ConnectError("unknown account", Code.NotFound)
  return account
}

/** If a debit or a later step fails, the transaction undoes the earlier steps. */
const credit = (accounts: Table<Account>, name: string, amount: number, changedMs: number) => {
  const { owner, tokens } = find(accounts, name)
  if (tokens + amount < 0) throw new ConnectError("insufficient balance", Code.FailedPrecondition)
  accounts.set(name, { owner, tokens: tokens + amount, changedMs })
  return { tokens: tokens + amount }
}

export const ledger = StateMachine.make(Ledger, {
  initial: () => ({
    accounts: new Table<Account>().set(TREASURY, { owner: "", tokens: TOKENS, changedMs: 0 })
  }),
  tentative: true,
  writes: {
    open: ({ accounts }, { name }, { clientKey, timeMs }) => {
      if (name.length > NAME_LENGTH_MAX) {
        const problem = `account name is too long: ${name.length} characters`
        throw new ConnectError(`${problem} (limit: ${NAME_LENGTH_MAX})`, Code.InvalidArgument)
      }
      if (accounts.has(name)) throw new ConnectError("account already exists", Code.AlreadyExists)
      accounts.set(name, { owner: toOwner(clientKey), tokens: 0, changedMs: timeMs })
      credit(accounts, TREASURY, -OPENING_TOKENS, timeMs)
      return credit(accounts, name, OPENING_TOKENS, timeMs)
    },
    transfer: ({ accounts }, { from, to, tokens }, { clientKey, timeMs }) => {
      if (find(accounts, from).owner !== toOwner(clientKey))
        throw new ConnectError("account belongs to another client", Code.PermissionDenied)
      credit(accounts, from, -tokens, timeMs)
      credit(accounts, to, tokens, timeMs)
      return { tokens: find(accounts, from).tokens }
    }
  },
  reads: {
    getBalance: ({ accounts }, { name }) => find(accounts, name),
    getTotal: ({ accounts }) => {
      let tokens = 0
      for (const [, account] of accounts.entries()) tokens += account.tokens
      return { tokens }
    }
  }
})
