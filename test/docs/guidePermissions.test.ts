/** Tests the service with per-user permissions that docs/services/commands.md shows. */
import { assert, it } from "vitest"
import { RejectedError, replicated } from "../../packages/quorate-replicated/src/index.ts"
import { checkReplicated } from "../../packages/quorate-replicated/src/testing.ts"

interface Notes {
  /** Maps each writer to the user who granted the permission. */
  readonly writers: Record<string, string>
  readonly notes: Array<string>
}
const definition = {
  name: "notes",
  state: (): Notes => ({ writers: { ann: "ann" }, notes: [] }),
  commands: {
    allow: ({ writers }: Notes, { user, by }: { user: string; by: string }) => {
      if (!(by in writers)) throw new RejectedError(`${by} is not a writer`, 403)
      writers[user] ??= by
    },
    write: ({ writers, notes }: Notes, { by }: { by: string }) => {
      if (!(by in writers)) throw new RejectedError(`${by} is not a writer`, 403)
      notes.push(by)
    }
  }
}

type Draw = <const T>(...of: ReadonlyArray<T>) => T
const inputs = {
  allow: (draw: Draw) => ({ user: draw("ann", "bob", "cat"), by: draw("ann", "bob", "cat") }),
  write: (draw: Draw) => ({ by: draw("ann", "bob", "cat") })
}
const invariant = ({ writers, notes }: Notes): boolean =>
  [...notes, ...Object.values(writers)].every((user) => user in writers)

it("the notes service rejects writes from unauthorized users under injected faults", async () => {
  await checkReplicated(replicated(definition), inputs, { invariant, runs: 2 })
  const write = ({ notes }: Notes, { by }: { by: string }) => void notes.push(by)
  const careless = replicated({ ...definition, commands: { ...definition.commands, write } })
  const found = await checkReplicated(careless, inputs, { invariant }).then(() => "nothing", String)
  assert.match(found, /invariant violated in state/)
})
