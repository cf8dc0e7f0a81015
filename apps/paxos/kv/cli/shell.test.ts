import { Console as NodeConsole } from "node:console"
import { PassThrough } from "node:stream"
import { text } from "node:stream/consumers"
import { Console, Effect, Exit, Fiber, Layer } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { assert, describe, it } from "vitest"
import { Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"
import { makeLocalMachine } from "../../../../test/support/protocols/localMachine.ts"
import { store } from "../store.ts"
import { makeLocalGroup } from "./localGroup.ts"
import { runStoreShell } from "./shell.ts"

const EXPECTED_COMMANDS = "expected one of get, put, del, cas, txn, range, status"

/** Mocks a group that consists of a single replica. */
const replica = () =>
  Paxos.mock(makeLocalMachine(store), { nodes: 1, faults: "crash" }).pipe(
    Layer.merge(NodeGroup.layer({ ...makeLocalGroup([7001]), f: 0 }))
  )

/** Runs the shell. Returns its output, the latency summary's row labels, and whether it failed. */
const shell = async (interactive: boolean, write: (input: PassThrough) => void) => {
  const [input, output, errors] = [new PassThrough(), new PassThrough(), new PassThrough()]
  const printed = Promise.all([text(output), text(errors)])
  write(input)
  const exit = await Effect.runPromiseExit(
    runStoreShell({ terminal: { input, output, interactive } }).pipe(
      Effect.provide(replica()),
      Effect.provideService(Console.Console, new NodeConsole(output, errors))
    )
  )
  output.end()
  errors.end()
  const [lines, summary] = (await printed).map((all) => all.split("\n")) as [string[], string[]]
  const kinds = summary.slice(0, -1).map((line) => line.split(" ")[0]!)
  return { lines, kinds, failed: Exit.isFailure(exit) }
}

describe("the quorate-kv shell with piped input", () => {
  it("executes lines in order, including a last line without a newline", async () => {
    const { lines, failed, kinds } = await shell(false, (input) => {
      input.end("put a 1\r\nget a\n\n\ncas a 2 3\ndel a\nget a")
    })
    assert.deepEqual(lines, ["ok", "1", "conflict", "ok", "(nil)", ""])
    assert.isFalse(failed)
    assert.deepEqual(kinds, ["command", "put", "get", "cas", "del"])
  })

  it("reports each invalid line and continues with the next", async () => {
    const { lines, failed, kinds } = await shell(false, (input) => {
      input.end("quit\nput a\nput a '1\nput a '1 2'\nget a\n")
    })
    assert.deepEqual(lines, [
      `error: unknown command "quit": ${EXPECTED_COMMANDS} (line 1)`,
      "error: Missing required argument: value; try --help (line 2)",
      "error: invalid quoting: unterminated quote or unknown escape sequence (line 3)",
      "ok",
      "1 2",
      ""
    ])
    assert.isTrue(failed)
    assert.deepEqual(kinds, ["command", "put", "get", "failed"])
  })

  it("prints no results for empty input", async () => {
    const { lines, kinds } = await shell(false, (input) => input.end("\n"))
    assert.deepEqual(lines, [""])
    assert.deepEqual(kinds, ["no"])
  })

  it("reassembles input that is split at any byte, even inside a character", async () => {
    const bytes = Buffer.from("put ключ 'zäh €\u2028\u0085🎉'\nget ключ\n")
    for (let at = 0; at <= bytes.length; at++) {
      const { lines } = await shell(false, (input) => {
        input.write(bytes.subarray(0, at))
        input.end(bytes.subarray(at))
      })
      assert.deepEqual(lines, ["ok", "$'zäh €\\xe2\\x80\\xa8\\xc2\\x85🎉'", ""])
    }
  })

  it("escapes arbitrary bytes so that a value prints as one reusable line", async () => {
    const { lines } = await shell(false, (input) => {
      input.write(
        `\uFEFFput a $'one\\ntwo\\t'\nget a\nput b (nil)\nget b\nput --base64 /w== AA==\n`
      )
      input.end(Buffer.from("range\nput c \xff\ntxn --if 'a 1 2' --then 'get a'\n", "latin1"))
    })
    assert.deepEqual(lines, [
      "ok",
      "$'one\\ntwo\\t'",
      "ok",
      "$'(nil)'",
      "ok",
      "a\t$'one\\ntwo\\t'",
      "b\t$'(nil)'",
      "$'\\xff'\t$'\\x00'",
      'error: invalid UTF-8 in argument "\uFFFD"; use --base64 (line 7)',
      'error: invalid --if "a 1 2": expected KEY VALUE; ' +
        "quote a key or value that contains spaces (line 8)",
      ""
    ])
  })

  it("truncates an oversized line to 2 MiB", async () => {
    const write = (input: PassThrough): void => {
      input.write("put a ")
      for (let mebibytes = 0; mebibytes < 5; mebibytes++) input.write("x".repeat(1_048_576))
      input.end("\n")
    }
    const bytes = 2_097_152 - "put a ".length + "a".length
    const problem = `command is too large: ${bytes} bytes of keys and values (limit: 524288)`
    const { lines, failed } = await shell(false, write)
    assert.deepEqual(lines, [`error: [invalid_argument] ${problem} (line 1)`, ""])
    assert.isTrue(failed)
  })

  it("stops reading when it is interrupted while waiting for a line", async () => {
    const [input, output] = [new PassThrough(), new PassThrough()]
    const running = Effect.runFork(
      runStoreShell({ terminal: { input, output, interactive: false } }).pipe(
        Effect.provide(replica()),
        Effect.provideService(Console.Console, new NodeConsole(output, output))
      )
    )
    input.write("put a 1\n")
    assert.strictEqual(String(await new Promise((r) => output.once("data", r))), "ok\n")
    await Effect.runPromise(Fiber.interrupt(running))
    assert.isTrue(input.destroyed)
  })
})

describe("the quorate-kv shell on a terminal", () => {
  it("shows a prompt and supports help and quit", async () => {
    const { lines, failed } = await shell(true, (input) => {
      input.write("put a 1\nhelp\nfrob\nget a\n")
      input.write("  quit \nget never\n")
    })
    const all = lines.join("\n")
    assert.match(all, /^Quorate key-value shell\. Type "help" to .* "quit" to exit\.\n> ok\n/)
    assert.match(all, /\n {2}put +Set the value of a key\.\n/)
    assert.isTrue(all.endsWith(`\n> error: unknown command "frob": ${EXPECTED_COMMANDS}\n> 1\n> `))
    assert.match(all, /\n {2}quorate-kv <subcommand>/)
    assert.isTrue(failed)
  })

  it("exits on Ctrl-D", async () => {
    const { lines, failed } = await shell(true, (input) => input.end("get a\n"))
    assert.deepEqual([lines[1], failed], ["> (nil)", false])
  })
})
