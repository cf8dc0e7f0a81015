/** `pbft shell`, which executes one operation of the replicated application per line. */
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { makeUsageError } from "../../../cli/shared/errors.ts"
import { stringArgument } from "../../../cli/shared/flags.ts"
import { formatValue } from "../../../cli/shared/quoting.ts"
import { makeShellRoot, runShell, type Terminal, withShellHelp } from "../../../cli/shared/shell.ts"
import { type LedgerResult, LedgerResult_Outcome } from "../../../gen/pbft/v1/applications_pb.ts"
import { formatCount } from "../../../src/base/formatCount.ts"
import { makeClient } from "../client.ts"
import { ledger } from "../ledger.ts"
import { store } from "../store.ts"
import { APP } from "./serve.ts"

const values = makeClient(store)
const key = stringArgument("key", "The key")
const printOk = Effect.andThen(Console.log("ok"))

const STORE = makeShellRoot("pbft", "Read and write the key-value store.", "put a 1").pipe(
  Command.withSubcommands([
    Command.make("put", { key, value: stringArgument("value", "The new value") }, (value) =>
      values.submit({ operation: { case: "put", value } }).pipe(printOk)
    ).pipe(Command.withDescription("Set the value of a key.")),
    Command.make("get", { key }, ({ key }) =>
      Effect.flatMap(values.read({ operation: { case: "get", value: key } }), ({ value }) =>
        Console.log(value === undefined ? "(nil)" : formatValue(value))
      )
    ).pipe(Command.withDescription("Print the value of a key.")),
    Command.make("del", { key }, ({ key }) =>
      values.submit({ operation: { case: "delete", value: key } }).pipe(printOk)
    ).pipe(Command.withDescription("Delete a key."))
  ])
)

const bank = makeClient(ledger)
const name = stringArgument("name", "The account's name")
const { OK, UNKNOWN_ACCOUNT, NOT_OPENED, NOT_OWNER, OVERDRAFT } = LedgerResult_Outcome
const REASONS: { readonly [outcome: number]: string } = {
  [UNKNOWN_ACCOUNT]: "unknown account",
  [NOT_OPENED]: "the account already exists or the treasury is empty",
  [NOT_OWNER]: "the account belongs to another client",
  [OVERDRAFT]: "insufficient balance"
}
const printTokens = Effect.flatMap(({ outcome, tokens }: LedgerResult) =>
  Console.log(outcome === OK ? formatCount(tokens, "token") : `rejected: ${REASONS[outcome]}`)
)

const TRANSFER = Command.make(
  "transfer",
  {
    from: stringArgument("from", "The account to debit, which this client must have opened"),
    to: stringArgument("to", "The account to credit"),
    amount: stringArgument("amount", "The number of tokens")
  },
  Effect.fnUntraced(function* ({ from, to, amount }) {
    if (!/^\d{1,9}$/.test(amount))
      yield* makeUsageError(`invalid amount "${amount}": expected an integer from 0 to 999999999`)
    const value = { from, to, tokens: Number(amount) }
    yield* bank.submit({ operation: { case: "transfer", value } }).pipe(printTokens)
  })
).pipe(Command.withDescription("Transfer tokens and print the sender's balance."))

const LEDGER = makeShellRoot("pbft", "Use the token ledger.", "open ann").pipe(
  Command.withSubcommands([
    Command.make("open", { name }, ({ name }) =>
      bank.submit({ operation: { case: "open", value: name } }).pipe(printTokens)
    ).pipe(Command.withDescription("Open an account that belongs to this client's key.")),
    Command.make("balance", { name }, ({ name }) =>
      bank.read({ operation: { case: "balance", value: name } }).pipe(printTokens)
    ).pipe(Command.withDescription("Print an account's balance.")),
    Command.make("total", {}, () =>
      bank.read({ operation: { case: "total", value: {} } }).pipe(printTokens)
    ).pipe(Command.withDescription("Print the total supply of tokens.")),
    TRANSFER
  ])
)

export const runAppShell = (app: "ledger" | "store", terminal?: Terminal) =>
  app === "store"
    ? runShell(STORE, { title: "PBFT key-value shell", terminal })
    : runShell(LEDGER, { title: "PBFT ledger shell", terminal })

export const SHELL = Command.make("shell", { app: APP }, ({ app }) => runAppShell(app)).pipe(
  withShellHelp("pbft")
)
