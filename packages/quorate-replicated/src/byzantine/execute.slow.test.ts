/** In Byzantine mode, every replica executes every command, using the same service version. */
import { create } from "@bufbuild/protobuf"
import { assert, it, onTestFinished } from "vitest"
import { CommandRequestSchema } from "../../../../gen/replicated/v1/replicated_pb.ts"
import { encodeState } from "../../../../src/state/stateCodec.ts"
import { runDeterministic } from "../deterministic.ts"
import { digestCall } from "../idempotency.ts"
import { RejectedError, replicated } from "../index.ts"
import { formatEntry } from "../log.ts"
import { findResult, getState, type Machine } from "../stateMachine.ts"
import { executeByzantine } from "./execute.ts"
import { bootstrap } from "./votes.ts"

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

/** A replica that executes commands directly, without consensus. */
class Node {
  readonly warnings: Array<string> = []
  private readonly application
  private readonly machine: Machine<unknown>
  constructor({ program }: { readonly program: object }) {
    const warn = (line: string, err: unknown) => this.warnings.push(formatEntry({ err }, line))
    this.application = executeByzantine<unknown>(program as never, () => {}, warn)
    this.machine = this.application.initial()
    bootstrap(this.machine, program as never)
  }
  book(seat: string, timeMs: number) {
    return this.run(seat, "book", seat, timeMs)
  }
  /** @param id identifies the call, so that a repeated call is deduplicated */
  run(id: string, name: string, argument: unknown, timeMs = 0) {
    const input = encodeState(argument)
    const call = `${id}${digestCall(name, input)}`
    const about = { call: "", clientKey: new Uint8Array(), isOperator: false, timeMs }
    const order = create(CommandRequestSchema, {
      call,
      name,
      input,
      sinceIndex: BigInt(this.machine.index)
    })
    this.application.apply(this.machine, order, { ...about, stateBytesMax: 2 ** 20 })
    return findResult(this.machine, call)!
  }
  get state(): unknown {
    return getState(this.machine)
  }
  /** The number of commands in the history. */
  get remembered(): number {
    return this.machine.history.size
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
    `command "book" failed with an internal error; see the replicas' logs`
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
