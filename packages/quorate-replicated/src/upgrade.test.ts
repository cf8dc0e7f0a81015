/** Rolling upgrades, on replicas that share an in-memory log. */
import * as Schema from "effect/Schema"
import { describe, expect, it, vi } from "vitest"
import { Table } from "../../../src/state/Table.ts"
import { awaitStatus, FakeConsensus } from "../test/support/fakeConsensus.ts"
import { checkInput } from "./command.ts"
import { command, RejectedError, replicated } from "./index.ts"
import { applyEntry, makePauseEntry } from "./stateMachine.ts"
import { PAUSE_MS_MAX } from "./upgrade.ts"
import { listDefinitions, type Program, readGauges } from "./versions.ts"

const name = "counter"
const first = replicated({
  name,
  state: () => ({ n: 0, notes: new Table<string>() }),
  commands: { add: (state) => `v1: ${++state.n}`, clear: (state) => (state.n = 0) },
  gauges: ({ n }) => ({ n })
})
type First = ReturnType<typeof first.definition.state>
const convert = ({ n, notes }: First) => ({ count: n, notes })
const makeSecond = (migrate = convert) =>
  replicated({
    name,
    version: 2,
    previous: first,
    migrate,
    state: () => ({ count: 0, notes: new Table<string>() }),
    commands: { add: (state) => `v2: ${++state.count}`, double: (state) => (state.count *= 2) },
    gauges: ({ count }) => ({ count })
  })
const second = makeSecond()

type Service = { readonly program: Program<any> }
const deploy = (group: FakeConsensus<any>, service: Service): void => {
  for (const id of [1, 2, 3]) group.restart(id, service)
}
const getVersions = (group: FakeConsensus<any>) =>
  [1, 2, 3].map((id) => group.replica(id).instance.version)

describe("an upgrade", () => {
  /** Starts the first version, executes one command, and deploys `service` on every replica. */
  const start = async (service: Service = second) => {
    const group = new FakeConsensus<any>(first, 2 ** 22)
    await group.call(1, "add", null)
    deploy(group, service)
    return group
  }

  it("runs the previous version and allows a rollback, even after all are upgraded", async () => {
    const migrate = vi.fn(convert)
    const group = await start(makeSecond(migrate))
    const { instance, program, machine } = group.replica(2)
    expect(await group.call(2, "add", null)).toBe("v1: 2")
    expect(await awaitStatus(group.call(2, "double", null))).toBe(503)
    expect([instance.state.n, readGauges(program, machine)]).toEqual([2, { n: 2 }])
    // The previous version can schedule a command that the new version has removed.
    expect(await group.call(2, "clear", null)).toBe(0)
    deploy(group, first)
    expect(await group.call(3, "add", null)).toBe("v1: 1")
    expect(migrate).not.toHaveBeenCalled()
  })

  it("migrates once under load, and ignores a repeated finalization", async () => {
    const migrate = vi.fn(convert)
    const group = await start(makeSecond(migrate))
    const results: Array<unknown> = []
    const load = async (id: number) => {
      while (!String(results.at(-1)).startsWith("v2")) {
        results.push(await group.call(id, "add", null))
        await new Promise(setImmediate)
      }
    }
    const [version] = await Promise.all([
      group.finalizeAt(2),
      group.finalizeAt(3),
      load(1),
      load(3)
    ])
    expect([version, await group.finalizeAt(1)]).toEqual([2, 2])
    expect(group.replica(3).instance.state.count).toBe(1 + results.length)
    expect(migrate).toHaveBeenCalledOnce()
  })

  it("lets a migration modify a table by more than one log entry holds", async () => {
    const fill = (old: First) => {
      for (const key of "abc") old.notes.set(key, key.repeat(400_000))
      return convert(old)
    }
    const group = await start(makeSecond(fill))
    await group.finalizeAt(2)
    expect(group.replica(3).instance.state.notes.get("c")).toHaveLength(400_000)
  })

  it("runs every migration if the deployed program is two versions ahead", async () => {
    const migrate = (old: ReturnType<typeof convert>) => ({ ...old, count: 10 * old.count })
    const third = replicated({ ...second.definition, version: 3, previous: second, migrate })
    const group = await start(third)
    await group.finalizeAt(2)
    expect([await group.call(3, "add", null), getVersions(group)]).toEqual(["v2: 11", [3, 3, 3]])
  })

  it("names the replicas that are outdated or unreachable", async () => {
    const group = await start()
    group.restart(1, first)
    group.unreachable.add(3)
    const problems = "replica:1 is still running version 1, replica:3 is unreachable"
    await expect(group.finalizeAt(1)).rejects.toThrow(problems)
    await expect(group.finalizeAt(2, { force: true })).rejects.toThrow(problems)
    group.restart(1, second)
    await expect(group.finalizeAt(2)).rejects.toThrow(/replica:3 is unreachable; .* or force/)
    expect(getVersions(group)).toEqual([1, 1, 1])
    expect(await group.finalizeAt(2, { force: true })).toBe(2)
  })

  it("keeps the old version if the migration throws, and accepts a corrected one", async () => {
    const broken = (old: First): never => {
      old.n = 100
      throw new Error("no such user")
    }
    const group = await start(makeSecond(broken))
    const error = await group.finalizeAt(2).catch((error) => error)
    expect(error).toBeInstanceOf(RejectedError)
    expect(error.message).toMatch(/failed: no such user; the group is still running version 1/)
    expect(group.warnings[0]).toMatch(/^state migration failed: version 2/)
    expect(await group.call(3, "add", null)).toBe("v1: 2")
    deploy(group, second)
    await group.finalizeAt(2)
    expect(await group.call(3, "add", null)).toBe("v2: 3")
  })

  it("resumes the old version when an abandoned pause expires", async () => {
    const group = await start(first)
    const pause = { version: 2, untilMs: group.timeMs + PAUSE_MS_MAX }
    for (const id of [1, 2, 3])
      applyEntry(group.replica(id).machine, makePauseEntry("pause", group.timeMs, pause))
    const call = group.call(2, "add", null)
    await new Promise(setImmediate)
    expect(group.replica(1).instance.state.n).toBe(1)
    group.timeMs = pause.untilMs
    expect(await call).toBe("v1: 2")
  })

  it("sends a reset to a consumer of the change feed", async () => {
    const group = await start()
    const { instance } = group.replica(3)
    const changes = instance.changes(instance.position)
    await group.call(2, "add", null)
    await group.finalizeAt(2)
    expect((await changes.next()).value).toMatchObject({ result: "v1: 2" })
    expect((await changes.next()).value).toMatchObject({ reset: { count: 2 } })
    await group.call(2, "add", null)
    expect((await changes.next()).value).toMatchObject({ result: "v2: 3" })
  })

  it("tells a replica that lacks the active version how to fix that", async () => {
    const { previous: _, migrate: __, ...alone } = second.definition
    const group = await start()
    group.restart(3, replicated(alone))
    await expect(group.replica(3).instance.ready()).rejects.toThrow('set "previous" and "migrate"')
    group.restart(3, second)
    await group.finalizeAt(2)
    group.restart(3, first)
    await expect(group.replica(3).instance.ready()).rejects.toThrow("upgrade this replica")
    group.restart(3, replicated(alone))
    expect(await group.call(3, "add", null)).toBe("v2: 2")
  })
})

it("accepts an input that lacks a new required field, but only until finalization", async () => {
  const withFields = (fields: Record<string, Schema.Codec<any>>) => ({
    ...first.definition,
    commands: { add: command(Schema.toStandardSchemaV1(Schema.Struct(fields)), () => {}) }
  })
  const previous = replicated(withFields({ by: Schema.Int }))
  const next = { version: 2, previous, migrate: (old: First) => old }
  const { program } = replicated({ ...withFields({ by: Schema.Int, at: Schema.Int }), ...next })
  const check = async (activeProgram: Program<First>) =>
    checkInput(listDefinitions({ program, activeProgram }, "add"), { by: 1 })
  expect(await awaitStatus(check(previous.program))).toBe("ok")
  expect(await awaitStatus(check(program))).toBe(400)
})

it.each([
  [{ version: 3 }, "invalid version 3: expected 2"],
  [{ name: "other" }, 'invalid "previous": its name is "counter"'],
  [{ migrate: undefined }, 'missing "migrate"'],
  [{ previous: undefined }, 'missing "previous"']
])("replicated rejects an upgrade with %o", (change, message) => {
  expect(() => replicated({ ...second.definition, ...change } as never)).toThrow(message)
})
