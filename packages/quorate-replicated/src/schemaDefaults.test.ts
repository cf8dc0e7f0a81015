/** Requests that stay the same while a deployment adds defaults to their command's schema. */
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { FakeConsensus } from "../test/support/fakeConsensus.ts"
import { command, replicated } from "./index.ts"

const state = () => ({ joined: [] as Array<unknown> })
type Members = ReturnType<typeof state>
type Schema = z.ZodType<any, any>

/** Only a trial reads the optional fields, so other requests leave those fields unread. */
const enroll = ({ joined }: Members, input: any): number =>
  joined.push(input.user === "trial" ? [input.coupon, input.region] : input.user)
/** Behaves like `enroll`, but replicas can tell from its source text that it has been edited. */
const enrollAgain: typeof enroll = (members, input) =>
  input.user === "" ? input.coupon : enroll(members, input)

const user = z.string()
const coupon = z.string().optional()
const region = z.string().default("eu")

const makeVersions = (before: Schema, after: Schema, edited: typeof enroll = enrollAgain) => {
  const old = replicated({ name: "club", state, commands: { join: command(before, enroll) } })
  const commands = { join: command(after, edited) }
  const upgrade = { version: 2, previous: old, migrate: (members: Members) => members }
  return {
    old,
    same: replicated({ name: "club", state, commands }),
    next: replicated({ name: "club", state, commands, ...upgrade })
  }
}

describe.each<{ added: string; before: Schema; after: Schema; input: object }>([
  {
    added: "default",
    before: z.object({ user }),
    after: z.object({ user, region }),
    input: { user: "ann" }
  },
  {
    added: "default next to a field that is read only sometimes",
    before: z.object({ user, coupon }),
    after: z.object({ user, coupon, region }),
    input: { user: "ann", coupon: "spring" }
  },
  {
    added: "default in a schema that accepts unknown fields",
    before: z.looseObject({ user, plan: z.string().default("free") }),
    after: z.looseObject({ user, plan: z.string().default("free"), region }),
    input: { user: "ann", region: undefined }
  },
  {
    added: "nested default",
    before: z.object({ user, devices: z.array(z.object({ user })) }),
    after: z.object({ user, devices: z.array(z.object({ user, region })) }),
    input: { user: "ann", devices: [{ user: "ann" }] }
  },
  {
    added: "transform",
    before: z.looseObject({ user }),
    after: z.looseObject({ user }).transform((input) => ({ ...input, slug: { user: "a" } })),
    input: { user: "ann" }
  }
])("an unchanged request to a command with a new $added", ({ before, after, input }) => {
  const { old, same, next } = makeVersions(before, after)

  it.each([same, next])("succeeds while version $program.version is deployed", async (service) => {
    const group = new FakeConsensus(old)
    const keyed = (id: number) => group.call(id, "join", input, { idempotencyKey: "first" })
    let count = Number(await keyed(3))
    const callAll = async (): Promise<void> => {
      for (const id of [1, 2, 3]) {
        expect(await group.call(id, "join", input)).toBe(++count)
        expect(await keyed(id)).toBe(1)
      }
    }
    // The leader is deployed second, so it serves new callers before that and old callers after.
    for (const deployed of [2, 1, 3]) {
      group.restart(deployed, service)
      await callAll()
    }
    expect(await group.finalizeAt(2)).toBe(service.program.version)
    await callAll()
  })
})

it("a group accepts a declared field that only a helper reads", async () => {
  const schema = z.object({ user, coupon })
  const { old, same } = makeVersions(schema, schema, (members, input) => enroll(members, input))
  const group = new FakeConsensus(old)
  group.restart(1, same)
  expect(await group.call(2, "join", { user: "ann", coupon: "spring" })).toBe(1)
})

describe("an old leader whose schema accepts unknown fields", () => {
  it("rejects a new field that the caller sends and that its command would ignore", async () => {
    const { old, same } = makeVersions(z.looseObject({ user }), z.looseObject({ user, region }))
    const group = new FakeConsensus(old)
    group.restart(2, same)
    await expect(group.call(2, "join", { user: "ann", region: "us" })).rejects.toThrow(
      'ignores field "region"'
    )
  })
})
