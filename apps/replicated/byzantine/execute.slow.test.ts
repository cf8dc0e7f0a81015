/** In Byzantine mode, every replica executes every command, using the same service version. */
import { create } from "@bufbuild/protobuf"
import { assert, describe, it, onTestFinished } from "vitest"
import { executeByzantine } from "../../../apps/replicated/byzantine/execute.ts"
import { runDeterministic } from "../../../apps/replicated/deterministic.ts"
import { digestCall } from "../../../apps/replicated/idempotency.ts"
import { RejectedError, replicated } from "../../../apps/replicated/index.ts"
import { formatEntry } from "../../../apps/replicated/log.ts"
import { findResult, getState, type Machine } from "../../../apps/replicated/stateMachine.ts"
import { CommandRequestSchema } from "../../../gen/replicated/v1/replicated_pb.ts"
import { encodeState } from "../../../src/state/stateCodec.ts"

const SINCE_MS = Date.UTC(2030, 0)
const first = replicated({
  name: "seats",
  state: () => ({ sold: [] as Array<string> }),
  commands: {
    book: ({ sold }, seat: string) => {
      if (sold.includes(seat)) throw new RejectedError("taken")
      if (seat === "") throw new TypeError("a message that depends on the Node.js version")
      return sold.push(seat)
    }
  }
})
const nextWith = (migrate: (old: { sold: Array<string> }) => unknown) =>
  replicated({
    name: "seats",
    version: 2,
    previous: first,
    activeFrom: new Date(SINCE_MS),
    migrate: { 2: migrate },
    state: () => ({ left: 10 }),
    commands: { book: (state, _: string) => --state.left }
  })
const next = nextWith(({ sold }) => ({ left: 10 - sold.length }))

/** A replica that executes commands directly, without consensus. */
class Node {
  readonly warnings: Array<string> = []
  private readonly application
  private readonly machine: Machine<unknown>
  constructor({ program }: { readonly program: object }, machine?: Machine<unknown>) {
    const warn = (line: string, err: unknown) => this.warnings.push(formatEntry({ err }, line))
    this.application = executeByzantine<unknown>(program as never, () => {}, warn)
    this.machine = machine ?? this.application.initial()
  }
  book(seat: string, timeMs: number) {
    return this.run(seat, "book", seat, timeMs)
  }
  /** @param id identifies the call, so that a repeated call is deduplicated */
  run(id: string, name: string, argument: unknown, timeMs = 0) {
    const input = encodeState(argument)
    const call = `${id}${digestCall(name, input)}`
    const about = { call: "", clientKey: new Uint8Array(), isOperator: false, timeMs }
    const version = this.application.version!(timeMs)
    const order = create(CommandRequestSchema, {
      call,
      name,
      input,
      sinceIndex: BigInt(this.machine.index)
    })
    this.application.apply(this.machine, order, { ...about, version, stateBytesMax: 2 ** 20 })
    return findResult(this.machine, call)!
  }
  get state(): unknown {
    return getState(this.machine)
  }
  /** The number of commands in the history. */
  get remembered(): number {
    return this.machine.history.size
  }
  /** Returns a replica that has the same state but runs a different program. */
  restart(program: { readonly program: object }): Node {
    return new Node(program, this.machine)
  }
}

it("runDeterministic evaluates Date in UTC regardless of the host's time zone", () => {
  const zone = process.env["TZ"]
  onTestFinished(() => void (process.env["TZ"] = zone))
  const hour = () => new Date(0).getHours()
  const hours = ["Asia/Tokyo", "America/New_York"].map((there) => {
    process.env["TZ"] = there
    return [runDeterministic(0, "", hour), hour()]
  })
  assert.deepEqual(hours, [
    [0, 9],
    [0, 19]
  ])
})

it("an unexpected error's message is logged but not stored, as it may vary by host", () => {
  const node = new Node(first)
  const { failure } = node.book("", 0)
  assert.strictEqual(
    failure?.message,
    `command "book" failed with an internal error; see the replicas' warnings`
  )
  assert.match(
    node.warnings[0]!,
    /^command threw an unexpected error: book\n +TypeError: a message/
  )
  assert.strictEqual(node.book("1A", 0).result, 1)
  assert.strictEqual(node.book("1A", 1).result, 1)
})

it("a command is rolled back if its result is too large to send", () => {
  const program = replicated({
    name: "seats",
    state: () => ({ booked: 0 }),
    commands: { book: (state, seat: string) => `${++state.booked}`.repeat(Number(seat)) }
  })
  const node = new Node(program)
  const { failure } = node.book("1000001", 0)
  assert.match(failure?.message ?? "", /result is too large: 1000\d{3} bytes/)
  assert.deepStrictEqual(node.state, { booked: 0 })
  assert.strictEqual(node.book("3", 0).result, "111")
})

it("the history's size limit counts call IDs and errors, which clients control", () => {
  const node = new Node(first)
  for (let i = 0; i < 18; i++) node.run(`${i}`.padEnd(1_000_000), "book", i)
  assert.strictEqual(node.remembered, 16)
  const refuse = (_: object, text: string) => {
    throw new RejectedError("no", 409, text)
  }
  const other = new Node(replicated({ name: "seats", state: () => ({}), commands: { refuse } }))
  for (let i = 0; i < 2_100; i++) other.run(`${i}`, "refuse", "?".repeat(16_000))
  assert.isAtMost(other.remembered, 2 ** 25 / 16_000)
})

describe("an upgrade in Byzantine mode", () => {
  it("executes the previous version's commands until activeFrom", () => {
    const [old, updated] = [new Node(first), new Node(next)]
    for (const node of [old, updated]) {
      assert.strictEqual(node.book("1A", SINCE_MS - 2).result, 1)
      assert.deepInclude(node.book("1A", SINCE_MS - 1), { result: 1 })
      assert.strictEqual(node.book("1B", SINCE_MS - 1).result, 2)
    }
    assert.deepEqual(old.state, updated.state)
    assert.strictEqual(updated.book("1C", SINCE_MS).result, 7)
    // A replica can also be upgraded after `activeFrom`, starting from its old state.
    assert.strictEqual(old.restart(next).book("1C", SINCE_MS + 1).result, 7)
  })

  it("halts a replica that lacks the required version, and says how to fix it", () => {
    const node = new Node(next)
    node.book("1A", SINCE_MS)
    assert.throws(() => node.restart(first).book("1B", SINCE_MS + 1), /upgrade this replica/)
    const none = () => ({ left: 10 })
    const commands = { book: (state: { left: number }, _: string) => --state.left }
    const definition = { name: "seats", state: none, commands }
    const alone = replicated({ ...definition, version: 2, migrate: { 2: none } })
    assert.strictEqual(new Node(first).restart(alone).book("1B", 0).result, 9)
    const broken = { 2: () => assert.fail("no seat map") }
    const stuck = replicated({ ...definition, version: 2, migrate: broken })
    assert.throws(() => new Node(first).restart(stuck).book("1B", 0), /as "previous"/)
  })

  it("stays on the previous version if the migration throws", () => {
    const node = new Node(
      nextWith(() => {
        throw new Error("no seat map")
      })
    )
    assert.strictEqual(node.book("1A", SINCE_MS).result, 1)
    assert.deepEqual(node.state, { sold: ["1A"] })
    assert.lengthOf(node.warnings, 1)
    assert.match(
      node.warnings[0]!,
      /^state migration failed: version 2\n +Error: no seat map\n +at /
    )
  })
})

it("Math.random differs between commands whose IDs have colliding 32-bit hashes", () => {
  // "costarring" and "liquid" have the same FNV-1a hash.
  const draw = () => {
    // biome-ignore lint/nursery/noJsRestrictedProperties: tests Math.random in a command
    const { random } = Math
    return random()
  }
  const [one, other] = ["costarring", "liquid"].map((name) => runDeterministic(0, name, draw))
  assert.notStrictEqual(one, other)
})
