import { describe, expect, it } from "vitest"
import { OutcomeUnknown } from "../../../apps/replicated/errors.ts"
import { type GroupPort, Instance } from "../../../apps/replicated/instance.ts"
import { makeMachine, take } from "../../../apps/replicated/machine.ts"
import { encodePlain } from "../../../src/base/plainData.ts"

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
    nameOf: (once) => once,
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

it("answers a caller once it has the entry, also before the leader has told", async () => {
  const instance = instanceOf({ leader: () => 2, ask: () => new Promise(() => {}) })
  const call = instance.call("book", encodePlain(null), { once: "1" })
  const machine = makeMachine<{ bookings: number }>()
  const entry = { id: "a", after: "", timeMs: 1, call: "1", name: "book", answer: "A1", begins: 1 }
  take(machine, { ...entry, changes: [] })
  instance.follow(machine)
  expect(await call).toBe("A1")
})

describe("a command of which the group has forgotten whether it ran", () => {
  const order = { call: "1", name: "book", input: encodePlain(null), fence: 0, version: 1 }

  it("does not run again at the instance that leads", async () => {
    const instance = instanceOf({ leader: () => 1 })
    // The group has taken ten entries, and remembers none.
    instance.follow(Object.assign(makeMachine<{ bookings: number }>(), { index: 10 }))
    const again = { ...order, again: true, since: 3 }
    expect(await instance.lead(again)).toEqual({ kind: "forgotten" })
  })

  it("ends for its caller", async () => {
    const instance = instanceOf({ leader: () => 2, ask: async () => ({ kind: "ran", index: 0 }) })
    const call = instance.call(order.name, order.input, { once: "1" })
    await expect(call).rejects.toThrow(OutcomeUnknown)
  })
})
