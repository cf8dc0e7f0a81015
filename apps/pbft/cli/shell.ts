/** `pbft shell`, which executes one operation of the replicated application per line. */
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { makeUsageError } from "../../../cli/shared/errors.ts"
import { stringArgument } from "../../../cli/shared/flags.ts"
import { formatValue } from "../../../cli/shared/quoting.ts"
import { makeShellRoot, runShell, type Terminal, withShellHelp } from "../../../cli/shared/shell.ts"
import { Ledger, Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { formatCount } from "../../../src/base/formatCount.ts"
import { Pbft } from "../protocol.ts"
import { APP } from "./serve.ts"

const values = StateMachine.client(Store, Pbft)
const key = stringArgument("key", "The key")
const printOk = Effect.andThen(Console.log("ok"))

const STORE = makeShellRoot("pbft", "Read and write the key-value store.", "put a 1").pipe(
  Command.withSubcommands([
    Command.make("put", { key, value: stringArgument("value", "The new value") }, (value) =>
      values.put(value).pipe(printOk)
    ).pipe(Command.withDescription("Set the value of a key.")),
    Command.make("get", { key }, ({ key }) =>
      Effect.flatMap(values.get({ key }), ({ value }) =>
        Console.log(value === undefined ? "(nil)" : formatValue(value))
      )
    ).pipe(Command.withDescription("Print the value of a key.")),
    Command.make("del", { key }, ({ key }) => values.delete({ key }).pipe(printOk)).pipe(
      Command.withDescription("Delete a key.")
    )
  ])
)

const bank = StateMachine.client(Ledger, Pbft)
const name = stringArgument("name", "The account's name")
const printTokens = <E, R>(call: Effect.Effect<{ readonly tokens: number }, E, R>) =>
  Effect.flatMap(call, ({ tokens }) => Console.log(formatCount(tokens, "token")))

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
    yield* bank.transfer({ from, to, tokens: Number(amount) }).pipe(printTokens)
  })
).pipe(Command.withDescription("Transfer tokens and print the sender's balance."))

const LEDGER = makeShellRoot("pbft", "Use the token ledger.", "open ann").pipe(
  Command.withSubcommands([
    Command.make("open", { name }, ({ name }) => bank.open({ name }).pipe(printTokens)).pipe(
      Command.withDescription("Open an account that belongs to this client's key.")
    ),
    Command.make("balance", { name }, ({ name }) =>
      bank.getBalance({ name }).pipe(printTokens)
    ).pipe(Command.withDescription("Print an account's balance.")),
    Command.make("total", {}, () => bank.getTotal({}).pipe(printTokens)).pipe(
      Command.withDescription("Print the total supply of tokens.")
    ),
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
