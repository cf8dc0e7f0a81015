import { expect, it, vi } from "vitest"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { OutcomeUnknownError, RejectedError, toFailure } from "./errors.ts"
import { type GroupPort, ServiceReplica } from "./replica.ts"
import { applyEntry, makeMachine } from "./stateMachine.ts"

const INPUT = { input: encodeState(null), isValidated: true }
const program = { version: 1, initial: () => ({ bookings: 0 }), commands: {} }

/** Creates a replica whose port has stubs for all functions that the test does not provide. */
const makeReplica = (port: Partial<GroupPort>) => {
  const never = (): never => expect.unreachable()
  const stubs: GroupPort = {
    self: 1,
    leader: never,
    submit: never,
    readIndex: never,
    forward: never,
    syncClock: async () => {},
    now: never,
    stateBytesMax: 2 ** 20,
    makeId: never,
    runWithCpuLimit: never,
    pause: never,
    startTimer: () => () => {}
  }
  return new ServiceReplica(program, { ...stubs, ...port }, never)
}

it("states() yields the initial state once, before any command is applied", async () => {
  const states = makeReplica({}).states()
  expect(await states.next()).toEqual({ done: false, value: { bookings: 0 } })
  const waits = new Promise((resolve) => setImmediate(resolve, "it waits"))
  expect(await Promise.race([states.next(), waits])).toBe("it waits")
})

it("catchUpWithin() returns false on a timeout and true when the replica is current", async () => {
  const partitioned = makeReplica({
    readIndex: () => new Promise(() => {}),
    startTimer: (_, late) => {
      late()
      return () => {}
    }
  })
  expect(await partitioned.catchUpWithin(1_000)).toBe(false)
  expect(await makeReplica({ readIndex: async () => 0 }).catchUpWithin(1_000)).toBe(true)
})

it("a read fails with OutcomeUnknownError if no quorum responds in time", async () => {
  const partitioned = makeReplica({
    readIndex: () => new Promise(() => {}),
    startTimer: (_, late) => {
      setImmediate(late)
      return () => {}
    }
  })
  const error = await partitioned.confirmRead().catch((it) => it)
  expect(error).toBeInstanceOf(OutcomeUnknownError)
  expect(error.message).toBe("read failed: timed out waiting for a quorum of replicas")
})

it("a read on a halted replica fails with the cause of the halt, not a timeout", async () => {
  const halted = makeReplica({ readIndex: () => Promise.reject(new Error("no links")) })
  halted.close(new Error("the disk is full"))
  const error = await halted.confirmRead().catch((it) => it)
  expect(error).toBeInstanceOf(OutcomeUnknownError)
  expect(error.message).toBe("read failed: the disk is full")
})

it("a call resolves once its entry is applied, even before the leader responds", async () => {
  const instance = makeReplica({ leader: () => 2, forward: () => new Promise(() => {}) })
  const call = instance.call("book", INPUT, {}, "1")
  const machine = makeMachine<{ bookings: number }>()
  const entry = {
    id: "a",
    parent: "",
    timeMs: 1,
    call: "1",
    name: "book",
    result: "A1",
    termVersion: 1
  }
  applyEntry(machine, { ...entry, patches: [] })
  instance.onApplied(machine)
  expect(await call).toBe("A1")
})

it("fails a call with OutcomeUnknownError if its result has left the history", async () => {
  const instance = makeReplica({
    leader: () => 2,
    forward: async () => ({ kind: "executed", index: 0 })
  })
  await expect(instance.call("book", INPUT, {}, "1")).rejects.toThrow(OutcomeUnknownError)
})

it.each([
  [503, OutcomeUnknownError],
  [422, RejectedError]
])("retries at another leader, but not after a refusal with status %i", async (status, type) => {
  const failure = toFailure(new RejectedError("busy", status))
  const forward = vi.fn<GroupPort["forward"]>().mockResolvedValue({ kind: "refused", failure })
  forward.mockResolvedValueOnce({ kind: "notLeader" })
  const replica = makeReplica({ leader: () => 2, pause: async () => {}, forward })
  const error = await replica.call("book", INPUT, { idempotencyKey: "a" }).catch((it) => it)
  expect(error).toBeInstanceOf(type)
  expect([String(error), forward.mock.calls.length]).toEqual([expect.stringMatching(/busy$/), 2])
})

it("does not return the result of a version that the caller lacks", async () => {
  const migrated = makeMachine<{ bookings: number }>()
  const entry = { id: "a", parent: "", timeMs: 1, call: "1", result: "A1", termVersion: 2 }
  applyEntry(migrated, { ...entry, patches: [] })
  const replica: ServiceReplica<{ bookings: number }> = makeReplica({
    leader: () => 2,
    pause: async () => replica.onApplied(migrated),
    forward: () => Promise.reject(new Error("connection lost"))
  })
  const book = (id: string) => replica.call("book", INPUT, {}, id)
  await expect(book("1")).rejects.toThrow(/is unknown: it has a result of version 2/)
  // The replica never sends this call, so it is certain that the call had no effect.
  await expect(book("2")).rejects.toThrow(RejectedError)
})

it("a stopped replica cannot rule out an earlier attempt of a call with a key", async () => {
  const replica = makeReplica({})
  replica.close(new Error("stopped"))
  await expect(replica.call("book", INPUT)).rejects.toBeInstanceOf(RejectedError)
  const keyed = replica.call("book", INPUT, { idempotencyKey: "a" })
  await expect(keyed).rejects.toBeInstanceOf(OutcomeUnknownError)
})

it("a halted replica cannot rule out a call that it has forwarded", async () => {
  const replica = makeReplica({ leader: () => 2, forward: () => new Promise(() => {}) })
  const call = replica.call("book", INPUT, {}, "1")
  replica.close(new RejectedError("the state has a newer version", 503))
  await expect(call).rejects.toBeInstanceOf(OutcomeUnknownError)
})

it("ready keeps waiting after its reads time out, until the replica is closed", async () => {
  let reads = 0
  const stopped = new Error("stopped")
  const replica = makeReplica({
    pause: async () => {},
    readIndex: async () => {
      if (++reads === 3) replica.close(stopped)
      throw new Error("timed out")
    }
  })
  await expect(replica.ready()).rejects.toBe(stopped)
})

it("a change feed keeps waiting after its reads time out, and ends with the replica", async () => {
  let reads = 0
  const replica = makeReplica({
    pause: async () => {},
    readIndex: async () => {
      if (++reads === 3) replica.close(new Error("stopped"))
      throw new Error("timed out")
    }
  })
  expect(await replica.changes("unknown").next()).toEqual({ done: true, value: undefined })
  expect(reads).toBe(3)
})
