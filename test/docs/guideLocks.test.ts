/** Locks that a service gives, as the guide shows them. */
import { assert, it } from "vitest"
import { RejectedError, replicated } from "../../apps/replicated/index.ts"
import { checkReplicated } from "../../apps/replicated/testing.ts"

interface Lock {
  readonly owner: string
  readonly number: number
  readonly untilMs: number
}

const locks = replicated({
  name: "locks",
  state: () => ({ locks: {} as Record<string, Lock>, last: 0 }),
  commands: {
    // An owner calls it again, every few seconds, to keep the lock.
    take: (state, { name, owner }: { name: string; owner: string }) => {
      const lock = state.locks[name]
      if (lock !== undefined && lock.owner !== owner)
        throw new RejectedError(`${lock.owner} has it`)
      const number = lock?.number ?? ++state.last
      state.locks[name] = { owner, number, untilMs: Date.now() + 10_000 }
      return number
    },
    free: ({ locks }, { name, owner }: { name: string; owner: string }) => {
      if (locks[name]?.owner === owner) delete locks[name]
    },
    expire: ({ locks }) => {
      for (const [name, { untilMs }] of Object.entries(locks))
        if (untilMs <= Date.now()) delete locks[name]
    }
  },
  scheduled: { expire: ({ locks }) => Object.values(locks).map((it) => it.untilMs) }
})

const drawOwner = (draw: <const T>(...of: ReadonlyArray<T>) => T) => ({
  name: draw("a", "b"),
  owner: draw("ann", "bob", "cat")
})

it("an owner keeps its number, and each later one gets a higher one", async () => {
  for (let seed = 1; seed <= 3; seed++) {
    const owners = new Map<number, string>()
    await checkReplicated(
      locks,
      { take: drawOwner, free: drawOwner },
      {
        seed,
        runs: 1,
        invariant: ({ locks, last }) => {
          for (const [name, { owner, number }] of Object.entries(locks)) {
            const owned = `${owner} has ${name}`
            if (!owners.has(number)) assert.isAbove(number, Math.max(0, ...owners.keys()))
            assert.strictEqual(owners.get(number) ?? owned, owned)
            owners.set(number, owned)
          }
          return owners.size <= last
        }
      }
    )
  }
})
