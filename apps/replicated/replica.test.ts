import { expect, it } from "vitest"
import { encodePlain } from "../../src/state/stateCodec.ts"
import { OutcomeUnknown } from "./errors.ts"
import { type GroupPort, Instance } from "./replica.ts"
import { makeMachine, take } from "./stateMachine.ts"

const program = { version: 1, initial: () => ({ bookings: 0 }), migrate: {}, commands: {} }

/** An instance of a group of which a test needs only some functions. */
const instanceOf = (port: Partial<GroupPort>) => {
  const never = (): never => expect.unreachable()
  return new Instance(program, {
    self: 1,
    leader: never,
    submit: never,
    newest: never,
    ask: never,
    versions: never,
    makeLeader: never,
    setClock: async () => {},
    now: never,
    stateBytesMax: 2 ** 20,
    makeName: never,
    limited: never,
    nameOf: (id) => id,
    pause: never,
    after: () => () => {},
    ...port
  })
}

it("tells a state once, also before the first command", async () => {
  const states = instanceOf({}).states()
  expect(await states.next()).toEqual({ done: false, value: { bookings: 0 } })
  const waits = new Promise((resolve) => setImmediate(resolve, "it waits"))
  expect(await Promise.race([states.next(), waits])).toBe("it waits")
})

it("tells whether it has the newest state, also while nobody answers", async () => {
  const cutOff = instanceOf({
    newest: () => new Promise(() => {}),
    after: (_, late) => {
      late()
      return () => {}
    }
  })
  expect(await cutOff.isNewestWithin(1_000)).toBe(false)
  expect(await instanceOf({ newest: async () => 0 }).isNewestWithin(1_000)).toBe(true)
})

it("fails a read with the cause of a halt, and not with a timeout", async () => {
  const halted = instanceOf({ newest: () => Promise.reject(new Error("no links")) })
  halted.close(new Error("the disk is full"))
  const error = await halted.confirmRead().catch((it) => it)
  expect(error).toBeInstanceOf(OutcomeUnknown)
  expect(error.message).toBe("read failed: the disk is full")
})

it("answers a caller once it has the entry, also before the leader has told", async () => {
  const instance = instanceOf({ leader: () => 2, ask: () => new Promise(() => {}) })
  const call = instance.call("book", encodePlain(null), {}, "1")
  const machine = makeMachine<{ bookings: number }>()
  const entry = { id: "a", after: "", timeMs: 1, call: "1", name: "book", answer: "A1", begins: 1 }
  take(machine, { ...entry, changes: [] })
  instance.follow(machine)
  expect(await call).toBe("A1")
})

it("fails a call with OutcomeUnknown if its result has left the history", async () => {
  const instance = instanceOf({ leader: () => 2, ask: async () => ({ kind: "ran", index: 0 }) })
  await expect(instance.call("book", encodePlain(null), {}, "1")).rejects.toThrow(OutcomeUnknown)
})
