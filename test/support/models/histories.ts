/** Generates random histories of concurrent operations for testing the linearizability checker. */
import { Prng } from "../../../src/base/prng.ts"
import * as Models from "../../../src/testing/linearizability/Models.ts"
import type { Model } from "../../../src/testing/linearizability/model.ts"
import type { Operation, Outcome } from "../../../src/testing/linearizability/operation.ts"

export interface Subject {
  readonly model: Model
  /** Generates a random operation name and input. */
  readonly ask: (prng: Prng) => Invocation
}
type Invocation = Pick<Operation, "name" | "input">

const drawValue = (prng: Prng): number => prng.below(2)

export const SUBJECTS = {
  register: {
    model: Models.register(),
    ask: (prng) =>
      prng.pick<Invocation>([
        { name: "read", input: null },
        { name: "write", input: drawValue(prng) },
        { name: "compareAndSet", input: { expected: drawValue(prng), value: drawValue(prng) } }
      ])
  },
  map: {
    model: Models.map(),
    ask: (prng) => {
      const key = prng.pick(["a", "b"])
      const value = String(drawValue(prng))
      return prng.pick<Invocation>([
        { name: "get", input: { key } },
        { name: "put", input: { key, value } },
        { name: "append", input: { key, value } },
        { name: "compareAndSet", input: { key, expected: String(drawValue(prng)), value } },
        { name: "delete", input: { key } }
      ])
    }
  },
  queue: {
    model: Models.queue,
    ask: (prng) =>
      prng.pick<Invocation>([
        { name: "enqueue", input: drawValue(prng) },
        { name: "dequeue", input: null }
      ])
  },
  lock: {
    model: Models.lock,
    ask: (prng) => ({ name: prng.pick(["acquire", "release"]), input: null })
  }
} satisfies { readonly [name: string]: Subject }

/** An operation that is in flight. */
interface Open {
  readonly asked: Invocation
  readonly beganMs: number
  /** The result, which is set when the operation takes effect. */
  answer?: { readonly output: unknown }
}

/**
 * Generates a history of `count` operations. In each step, one client's operation begins, takes
 * effect or ends. In half of the histories, some operations observe a stale state, which may
 * violate linearizability.
 */
export const generateHistory = (
  { model, ask }: Subject,
  seed: number,
  count: number
): ReadonlyArray<Operation> => {
  const prng = new Prng(seed)
  const stale = prng.chance(500)
  const history: Array<Operation> = []
  const clients: Array<Open | undefined> = Array.from({ length: 2 + prng.below(3) })
  /** Operations that may take effect after their clients gave up. */
  const late: Array<() => void> = []
  const states = new Map<unknown, ReadonlyArray<unknown>>()
  let client = 0
  for (let [atMs, begun] = [1, 0]; history.length < count; atMs++) {
    // Usually stay with the same client, because sequential operations expose the most bugs.
    if (prng.chance(300)) client = prng.below(clients.length)
    const open = clients[client]
    if (open === undefined) {
      if (begun++ < count) clients[client] = { asked: ask(prng), beganMs: atMs }
      continue
    }
    const { asked, beganMs, answer } = open
    const end = (outcome: Outcome): void => {
      history.push({ client, ...asked, beganMs, endedMs: atMs, outcome })
      clients[client] = undefined
    }
    const takeEffect = (): void => {
      const operation = { client, ...asked, beganMs, endedMs: atMs, outcome: LOST }
      const key = model.partitionKey?.(operation)
      const past = states.get(key) ?? [model.initial]
      const state = stale && prng.chance(500) ? prng.pick(past) : past.at(-1)
      const applied = model.operations[asked.name]!(state, asked.input, operation)
      states.set(key, [...past, applied.state])
      open.answer = { output: applied.output }
    }
    const luck = prng.below(10)
    if (luck === 0) {
      if (answer === undefined) late.push(takeEffect)
      end(LOST)
    } else if (answer !== undefined) end({ kind: "ok", ...answer })
    else if (luck === 1) end({ kind: "failed", error: "refused" })
    else takeEffect()
    if (prng.chance(200)) late.pop()?.()
  }
  return history
}

const LOST: Outcome = { kind: "unknown", error: "no answer" }
