import { expect, it, vi } from "vitest"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { OutcomeUnknownError, RejectedError, toFailure } from "./errors.ts"
import { type GroupPort, ServiceReplica } from "./replica.ts"
import { applyEntry, makeMachine } from "./stateMachine.ts"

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
  const call = instance.call("book", encodeState(null), {}, "1")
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
  await expect(instance.call("book", encodeState(null), {}, "1")).rejects.toThrow(
    OutcomeUnknownError
  )
})

it.each([429, 503])(
  "retries at another leader, but not after a rejection with status %i",
  async (status) => {
    const error = new RejectedError("busy", status)
    let attempts = 0
    const replica = makeReplica({
      leader: () => 2,
      pause: async () => {},
      forward: async () => {
        if (++attempts === 1) return { kind: "notLeader" }
        return attempts === 2 ? { kind: "failed", failure: toFailure(error) } : { kind: "expired" }
      }
    })
    await expect(replica.call("book", encodeState(null), {}, "1")).rejects.toEqual(error)
    expect(attempts).toBe(2)
  }
)

it("reports an unknown outcome if the replica becomes outdated after sending a call", async () => {
  const migrated = Object.assign(makeMachine<{ bookings: number }>(), { version: 2 })
  const replica: ServiceReplica<{ bookings: number }> = makeReplica({
    leader: () => 2,
    pause: async () => replica.onApplied(migrated),
    forward: () => Promise.reject(new Error("connection lost"))
  })
  const book = (id: string) => replica.call("book", encodeState(null), {}, id)
  await expect(book("1")).rejects.toThrow(OutcomeUnknownError)
  // The replica never sends this call, so it is certain that the call had no effect.
  await expect(book("2")).rejects.toThrow(RejectedError)
})

const REMOTE = { sinceIndex: 0, version: 1, isRetry: false }
it.each([
  ["a follower's caller", undefined],
  ["a remote client", REMOTE]
])("%s gets an unknown outcome if a rejection follows a lost attempt", async (_, remote) => {
  const failure = toFailure(new RejectedError("sold out"))
  const forward = vi.fn<GroupPort["forward"]>().mockResolvedValue({ kind: "failed", failure })
  const replica = makeReplica({ leader: () => 2, forward, pause: async () => {} })
  const call = (fields = remote) => replica.call("book", encodeState(null), {}, "1", fields)
  await expect(call()).rejects.toBeInstanceOf(RejectedError)
  forward.mockRejectedValueOnce(new Error("leader has changed"))
  const error = await call().catch((thrown) => thrown)
  expect(error).toBeInstanceOf(OutcomeUnknownError)
  expect(String(error)).toContain("sold out")
  // A remote client that knows about the lost attempt interprets a further rejection itself.
  await expect(call({ ...REMOTE, isRetry: true })).rejects.toBeInstanceOf(RejectedError)
})
