/** Tests scheduled commands. docs/services/commands.md shows the `theatre` service. */
import { assert, it } from "vitest"
import { replicated } from "./index.ts"
import { runScheduler } from "./scheduled.ts"
import { checkReplicated } from "./testing.ts"

const MINUTE_MS = 60_000
const theatreWith = (isFreed: (untilMs: number) => boolean) =>
  replicated({
    name: "theatre",
    state: () => ({ holds: {} as Record<string, number>, lost: 0 }),
    commands: {
      hold: ({ holds }, seat: string) => {
        holds[seat] ??= Date.now() + 10 * MINUTE_MS
      },
      release: (state) => {
        for (const [seat, untilMs] of Object.entries(state.holds)) {
          if (!isFreed(untilMs)) continue
          if (untilMs > Date.now()) state.lost++
          delete state.holds[seat]
        }
      }
    },
    scheduled: { release: ({ holds }) => Object.values(holds) }
  })
const inputs = { hold: (draw: <const T>(...of: ReadonlyArray<T>) => T) => draw("1A", "1B") }

it("checkReplicated runs scheduled commands, and detects one that acts too early", async () => {
  const invariant = ({ lost }: { readonly lost: number }) => lost === 0
  await checkReplicated(
    theatreWith((untilMs) => untilMs <= Date.now()),
    inputs,
    { invariant, runs: 2 }
  )
  const found = await checkReplicated(
    theatreWith(() => true),
    inputs,
    { invariant }
  ).then(() => "nothing", String)
  assert.match(found, /invariant violated in state .*"lost":1/)
})

const theatre = replicated({
  name: "theatre",
  state: () => ({ holds: {} as Record<string, number> }),
  commands: {
    hold: ({ holds }, seat: string) => {
      holds[seat] ??= Date.now() + 10 * 60_000
    },
    release: ({ holds }) => {
      for (const [seat, untilMs] of Object.entries(holds))
        if (untilMs <= Date.now()) delete holds[seat]
    }
  },
  scheduled: { release: ({ holds }) => Object.values(holds) }
})

it("the scheduled command in the guide releases expired holds", async () => {
  const held: Array<number> = []
  await checkReplicated(theatre, inputs, {
    runs: 2,
    invariant: ({ holds }) => held.push(Object.keys(holds).length)
  })
  // A new run starts with no holds, so only `release` can reduce the count from two to one.
  assert.include(held.join(), "2,1")
})

it("runScheduler warns and continues if computing a due time throws", async () => {
  const over = new AbortController()
  const warnings: Array<unknown> = []
  const waitForApplyWithin = async (): Promise<void> => {
    if (warnings.length === 2) over.abort()
  }
  const instance = { isLeader: true, state: {}, now: 0, waitForApplyWithin }
  const activeProgram = { scheduled: { release: () => assert.fail("no holds") } }
  await runScheduler({ ...instance, activeProgram } as never, over.signal, (line) =>
    warnings.push(line)
  )
  assert.match(String(warnings), /no holds.*no holds/)
})

it("runScheduler runs the other due commands when one command fails", async () => {
  const over = new AbortController()
  const warnings: Array<string> = []
  const called: Array<string> = []
  const call = async (name: string): Promise<void> => {
    called.push(name)
    if (name === "free") over.abort()
    else throw new Error("the price list lacks this item")
  }
  const instance = { isLeader: true, state: {}, now: 5, waitForApplyWithin: async () => {}, call }
  const activeProgram = { scheduled: { bill: () => 1, free: () => 2 } }
  await runScheduler({ ...instance, activeProgram } as never, over.signal, (line) =>
    warnings.push(line)
  )
  assert.deepEqual(called, ["bill", "free"])
  assert.match(String(warnings), /^scheduled command failed: "bill": .*lacks this item/)
})
