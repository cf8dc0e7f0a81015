/** Tests the lock service that docs/services/idempotency.md shows. */
import { assert, it } from "vitest"
import { RejectedError, replicated } from "../../packages/quorate-replicated/src/index.ts"
import { checkReplicated } from "../../packages/quorate-replicated/src/testing.ts"

interface Lock {
  readonly owner: string
  readonly token: number
  readonly untilMs: number
}

const locks = replicated({
  name: "locks",
  state: () => ({ locks: {} as Record<string, Lock>, last: 0 }),
  commands: {
    // The owner renews its lease by calling `take` again every few seconds.
    take: (state, { name, owner }: { name: string; owner: string }) => {
      const lock = state.locks[name]
      if (lock !== undefined && lock.owner !== owner)
        throw new RejectedError(`lock is held by ${lock.owner}`)
      const token = lock?.token ?? ++state.last
      state.locks[name] = { owner, token, untilMs: Date.now() + 10_000 }
      return token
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

it("a lock owner keeps its fencing token, and later owners receive higher tokens", async () => {
  for (let seed = 1; seed <= 3; seed++) {
    const owners = new Map<number, string>()
    await checkReplicated(
      locks,
      { take: drawOwner, free: drawOwner },
      {
        seed,
        runs: 1,
        invariant: ({ locks, last }) => {
          for (const [name, { owner, token }] of Object.entries(locks)) {
            const owned = `${owner} has ${name}`
            if (!owners.has(token)) assert.isAbove(token, Math.max(0, ...owners.keys()))
            assert.strictEqual(owners.get(token) ?? owned, owned)
            owners.set(token, owned)
          }
          return owners.size <= last
        }
      }
    )
  }
})
