import { PassThrough } from "node:stream"
import { Console, Effect } from "effect"
import { expect, it } from "vitest"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { makeLocalMachine } from "../../../test/support/protocols/localMachine.ts"
import { ledger } from "../ledger.ts"
import { store } from "../store.ts"
import { runAppShell } from "./shell.ts"

const run = async (app: "ledger" | "store", ...lines: ReadonlyArray<string | Uint8Array>) => {
  const machine = makeLocalMachine({ ledger, store }[app])
  const nodes = Pbft.mock(machine, { nodes: 1, faults: "crash" })
  const input = new PassThrough()
  for (const line of lines) input.write(line)
  input.end()
  const printed: Array<string> = []
  const recorder = { ...console, log: (text: string) => void printed.push(text), error: () => {} }
  await Effect.runPromiseExit(
    runAppShell(app, { input, output: new PassThrough(), interactive: false }).pipe(
      Effect.provide(nodes),
      Effect.provideService(Console.Console, recorder)
    )
  )
  return printed
}

it("the pbft shell stores a value verbatim or rejects it, and prints it on one line", async () => {
  expect(
    await run(
      "store",
      ...["\uFEFFput a 'x  y'\r\n", "get a\n", "put a x  y\n", "get a b\n", "\n"],
      ...["put b $'1\\n2'\n", "get b\n", "get c\n", "put a ", Uint8Array.of(0xff), "\nget a"]
    )
  ).toEqual([
    "ok",
    "x  y",
    expect.stringMatching(/^error: .*"y".* \(line 3\)$/),
    expect.stringMatching(/^error: .*"b".* \(line 4\)$/),
    "ok",
    "$'1\\n2'",
    "(nil)",
    'error: invalid UTF-8 in argument "\uFFFD" (line 9)',
    "x  y"
  ])
})

it("the pbft shell prints why the ledger has rejected a call, and continues", async () => {
  expect(await run("ledger", "open a\n", "transfer a a 101\n", "balance a")).toEqual([
    "100 tokens",
    "error: [failed_precondition] insufficient balance (line 2)",
    "100 tokens"
  ])
})

it.each(["1e3", "-1", "1.5", "99999999999999999999"])("transfer rejects amount %s", async (sum) => {
  expect(await run("ledger", `transfer a b ${sum}`)).toEqual([
    `error: invalid amount "${sum}": expected an integer from 0 to 999999999 (line 1)`
  ])
})
