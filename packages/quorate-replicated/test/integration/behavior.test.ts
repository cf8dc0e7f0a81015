/**
 * One suite of behavioral tests, which runs unchanged against every kind of caller. The tests share
 * one group, so each test uses its own rooms.
 */
import { randomUUID } from "node:crypto"
import { getEventListeners } from "node:events"
import { Schema } from "effect"
import { command, RejectedError, replicated } from "quorate-replicated"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { eventually, LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { SocketGroup } from "../../../../test/support/sockets/socketGroup.ts"
import { SILENT } from "../../../../test/support/telemetry/logLines.ts"

class RoomFull extends RejectedError<{ readonly players: ReadonlyArray<string> }> {
  readonly room: string
  constructor(room: string, players: ReadonlyArray<string>) {
    super(`room ${room} is full`, "resource_exhausted", { players })
    this.room = room
  }
}
class Undeclared extends RejectedError {}

const Seating = Schema.toStandardSchemaV1(
  Schema.Struct({ room: Schema.String, players: Schema.Array(Schema.String) }),
  { parseOptions: { errors: "all" } }
)

/** Converts a string to a date, like `z.coerce.date()`. */
const Closing = Schema.toStandardSchemaV1(
  Schema.Struct({ room: Schema.String, at: Schema.DateFromString })
)

const rooms = replicated({
  name: "rooms",
  state: () => ({ rooms: {} as Record<string, Array<string>>, ends: {} as Record<string, Date> }),
  errors: { RoomFull },
  commands: {
    join: ({ rooms }, { room, player }: { room: string; player: string }) => {
      const players = (rooms[room] ??= [])
      // The error's data is part of the draft.
      if (players.length === 2) throw new RoomFull(room, players)
      return players.push(player)
    },
    seat: command(Seating, ({ rooms }, { room, players }) => void (rooms[room] = [...players])),
    /** Sets a room's closing time, and extends it in place by one second. */
    extend: command(Closing, ({ ends }, { room, at }) => {
      const end = (ends[room] ??= at)
      end.setTime(end.getTime() + 1_000)
      return { end, now: new Date() }
    }),
    echo: (_, value: unknown) => value as {},
    /** Throws a rejection of an undeclared class, with the given properties. */
    reject: (_, properties: object): void => {
      throw Object.assign(new Undeclared("no"), properties)
    },
    rejectWithFunction: (_, __: null): void => {
      throw new RejectedError("no", 409, { retry: () => {} })
    },
    fail: (_, __: null): void => {
      throw new TypeError("a secret")
    },
    nest: (state, room: string) => void (state.rooms[room] = [state.rooms[room] as never]),
    clone: (state, _: null) => structuredClone(state.rooms)
  },
  queries: {
    players: ({ rooms }, room: string) => {
      if (rooms[room]?.length === 2) throw new RoomFull(room, rooms[room])
      return rooms[room]
    },
    check: command(Seating, (_, { room }) => room),
    misbehave: (state, how: "write" | "throw" | "loop" | "overflow") => {
      if (how === "write") state.rooms["written"] = []
      if (how === "throw") throw new TypeError("a secret")
      while (how === "loop");
      return how === "overflow" ? "x".repeat(1_000_001) : ""
    }
  }
})
type Node = Awaited<ReturnType<typeof rooms.start>>
/** What replicas and remote clients have in common. */
type Caller = Pick<Node, "commands" | "queries" | "changes">

let group: SocketGroup
let nodes: ReadonlyArray<Node>
let client: ReturnType<typeof rooms.connect>

beforeAll(async () => {
  group = await SocketGroup.make({ autoClose: false })
  const start = (id: number) =>
    rooms.start({ nodes: group.addresses, id, dataDir: group.dataDir(id), logger: SILENT })
  nodes = await Promise.all(group.ids.map(start))
  client = rooms.connect({ nodes: group.addresses })
})
afterAll(async () => {
  await client.close()
  await Promise.all(nodes.map((node) => node.stop()))
  await group.close()
})

const findLeader = async (): Promise<Node> => {
  const found = new AbortController()
  const { signal } = found
  await Promise.all(
    nodes.map((node) => node.whileLeader(async () => found.abort(node), { signal }))
  )
  return signal.reason
}
const findFollower = async (): Promise<Node> => {
  const leader = await findLeader()
  return nodes.find((node) => node !== leader)!
}

type Targets<A> = ReadonlyArray<readonly [name: string, get: () => Promise<A>]>
const REPLICAS: Targets<Node> = [
  ["the leader", findLeader],
  ["a follower", findFollower]
]
const CALLERS: Targets<Caller> = [...REPLICAS, ["a remote client", async () => client]]

const getError = (call: Promise<unknown>): Promise<any> =>
  call.then(
    () => expect.unreachable(),
    (error) => error
  )
const nextTurn = () => new Promise((resolve) => setImmediate(resolve))
const DONE = { done: true, value: undefined }
const countListeners = (signal: AbortSignal): number => getEventListeners(signal, "abort").length

describe.each(CALLERS)("a call through %s", (_, getCaller) => {
  let caller: Caller
  beforeAll(async () => {
    caller = await getCaller()
  })
  const join = (room: string, player: string, options = {}) =>
    caller.commands.join({ room, player }, { ...LONG_TIMEOUT, ...options })

  it("executes once if it is retried with the same idempotency key", async () => {
    const [room, idempotencyKey] = [randomUUID(), randomUUID()]
    expect(await join(room, "ann", { idempotencyKey })).toBe(1)
    expect(await join(room, "ann", { idempotencyKey })).toBe(1)
    const reused = await getError(join(room, "bob", { idempotencyKey }))
    expect(reused).toBeInstanceOf(RejectedError)
    expect(reused).toMatchObject({ code: "invalid_argument", statusCode: 422 })
    expect(await join(room, "bob")).toBe(2)
  })

  it("rejects with the declared class, its code and its data, and so does a retry", async () => {
    const [room, idempotencyKey] = [randomUUID(), randomUUID()]
    await caller.commands.seat({ room, players: ["ann", "bob"] }, LONG_TIMEOUT)
    for (let attempt = 0; attempt < 2; attempt++) {
      const error = await getError(join(room, "eve", { idempotencyKey }))
      expect(error.constructor).toBe(RoomFull)
      expect(String(error)).toBe(`RoomFull: room ${room} is full`)
      expect({ ...error }).toEqual({
        _tag: "RejectedError",
        code: "resource_exhausted",
        statusCode: 429,
        data: { players: ["ann", "bob"] },
        room
      })
    }
  })

  it("keeps a rejection for its key, although the command would succeed now", async () => {
    const [room, idempotencyKey] = [randomUUID(), randomUUID()]
    await caller.commands.seat({ room, players: ["ann", "bob"] }, LONG_TIMEOUT)
    expect(await getError(join(room, "eve", { idempotencyKey }))).toBeInstanceOf(RoomFull)
    await caller.commands.seat({ room, players: [] }, LONG_TIMEOUT)
    expect(await getError(join(room, "eve", { idempotencyKey }))).toBeInstanceOf(RoomFull)
    expect(await join(room, "eve")).toBe(1)
  })

  it("learns why its command would have produced an invalid state", async () => {
    const room = randomUUID()
    const calls = Array.from({ length: 100 }, () => caller.commands.nest(room, LONG_TIMEOUT))
    const failed = (await Promise.allSettled(calls)).filter((it) => it.status === "rejected")
    expect(failed.map(({ reason }) => String(reason))).toEqual(
      Array(2).fill(
        expect.stringMatching(/^RejectedError: state.rooms.+ more than 100 levels deep/)
      )
    )
    await expect(caller.commands.clone(null, LONG_TIMEOUT)).rejects.toThrow(/use snapshot\(/)
  })

  it("answers a query with every acknowledged command, but without a log entry", async () => {
    const room = randomUUID()
    for (const node of nodes) {
      await node.commands.seat({ room, players: [node.position] }, LONG_TIMEOUT)
      const { state, index } = node
      expect(await caller.queries.players(room, LONG_TIMEOUT)).toEqual(state.rooms[room])
      expect(await node.read(() => node.index)).toBe(index)
    }
    await join(room, "bob")
    expect(await getError(caller.queries.players(room))).toBeInstanceOf(RoomFull)
    const invalid = await getError(caller.queries.check({ room, players: 1 } as never))
    expect(invalid).toMatchObject({ statusCode: 400, issues: [{ path: ["players"] }] })
  })

  it.each([
    ["write", /^query "misbehave" tried to change the state/],
    ["throw", /^query "misbehave" failed with an internal error/],
    ["loop", /^query "misbehave" exceeded its CPU time limit/],
    ["overflow", /^query "misbehave" exceeded the limit of 1000000 bytes/]
  ] as const)("fails a query that tries to %s", async (how, message) => {
    await expect(caller.queries.misbehave(how, LONG_TIMEOUT)).rejects.toThrow(message)
  })

  it("keeps the properties of an undeclared class, except for its cause", async () => {
    const kept = { code: "ROOM_FULL", statusCode: 402, data: { bytes: Uint8Array.of(1), n: 2n } }
    const error = await getError(
      caller.commands.reject({ ...kept, cause: "a secret" }, LONG_TIMEOUT)
    )
    expect(error.constructor).toBe(RejectedError)
    expect({ ...error }).toEqual({ _tag: "RejectedError", ...kept })
  })

  it("limits the size of an error's message and data", async () => {
    const message = `\ud800${"x".repeat(5_000)}`
    const truncated = await getError(caller.commands.reject({ message }, LONG_TIMEOUT))
    expect(truncated.message).toBe(`\ufffd${"x".repeat(4_095)}`)
    const replaced = await getError(
      caller.commands.reject({ data: "x".repeat(16_384) }, LONG_TIMEOUT)
    )
    expect(replaced.message).toMatch(/^error data is too large: 16\d+ bytes \(limit: 16384\)/)
    expect(replaced.statusCode).toBe(413)
  })

  it("limits the keys in an input, as it does for a remote client's retry", async () => {
    const error = await getError(caller.commands.reject({ ["k".repeat(16_384)]: 1 }, LONG_TIMEOUT))
    expect(error).toMatchObject({ statusCode: 400, message: expect.stringMatching(/too long/) })
  })

  it("hides an exception, and a rejection that cannot be sent", async () => {
    for (const error of [
      await getError(caller.commands.fail(null, LONG_TIMEOUT)),
      await getError(caller.commands.rejectWithFunction(null, LONG_TIMEOUT)),
      await getError(caller.commands.reject({ statusCode: -1 }, LONG_TIMEOUT))
    ]) {
      expect(error.constructor).toBe(Error)
      expect(error.message).toMatch(/^command "\w+" failed with an internal error/)
    }
  })

  it("rejects invalid input with the path of each issue", async () => {
    const invalid = await getError(caller.commands.seat({ room: 1, players: ["ann", 2] } as never))
    expect(invalid.constructor).toBe(RejectedError)
    expect(invalid).toMatchObject({ code: "invalid_argument", statusCode: 400 })
    expect(invalid.issues).toEqual([
      { path: ["room"], message: expect.stringMatching(/^Expected string/) },
      { path: ["players", 1], message: expect.stringMatching(/^Expected string/) }
    ])
    const unknown = await getError(
      caller.commands.seat({ room: "", players: [], size: 2 } as never)
    )
    expect(unknown.issues).toEqual([{ path: ["size"], message: unknown.message }])
    const keyed = caller.commands.seat({ room: "" } as never, { idempotencyKey: randomUUID() })
    expect(await getError(keyed)).toMatchObject({
      statusCode: 400,
      issues: [{ path: ["players"] }]
    })
  })

  it("carries dates in its input, its result and the state", async () => {
    const dates = { at: new Date(-1), invalid: [new Date(Number.NaN)] }
    expect(await caller.commands.echo(dates, LONG_TIMEOUT)).toStrictEqual(dates)
    const closing = { room: randomUUID(), at: "2030-01-01T00:00:00Z" }
    await caller.commands.extend(closing, LONG_TIMEOUT)
    const { end, now } = await caller.commands.extend(closing, LONG_TIMEOUT)
    expect(end).toStrictEqual(new Date("2030-01-01T00:00:02Z"))
    expect(now).toBeInstanceOf(Date)
    for (const node of nodes) expect(await node.read(({ ends }) => ends[closing.room])).toEqual(end)
  })

  it("is not sent if its signal has aborted, and stops waiting when it aborts", async () => {
    const [room, reason] = [randomUUID(), new Error("the user has left")]
    expect(await getError(join(room, "ann", { signal: AbortSignal.abort(reason) }))).toBe(reason)
    const controller = new AbortController()
    const { signal } = controller
    expect(await join(room, "bob", { signal })).toBe(1)
    expect(countListeners(signal)).toBe(0)
    const pending = getError(join(room, "eve", { signal }))
    // No call can complete within one turn of the event loop.
    await nextTurn()
    controller.abort(reason)
    expect(await pending).toBe(reason)
  })

  it.each(["abort", "return()"])("ends an idle change feed at once on %s", async (how) => {
    const controller = new AbortController()
    const changes = caller.changes({ after: 0, signal: controller.signal })
    const marker = randomUUID()
    await caller.commands.echo(marker, LONG_TIMEOUT)
    while (((await changes.next()).value as { result?: unknown }).result !== marker);
    const pending = changes.next()
    await nextTurn()
    if (how === "abort") controller.abort()
    else expect(await changes.return()).toEqual(DONE)
    expect(await pending).toEqual(DONE)
    expect(countListeners(controller.signal)).toBe(0)
  })
})

describe.each(REPLICAS)("a wait at %s", (_, getNode) => {
  it("ends states() at once on abort or return(), although the service is idle", async () => {
    const node = await getNode()
    await node.read(() => {}, LONG_TIMEOUT)
    const controller = new AbortController()
    const [aborted, returned] = [node.states({ signal: controller.signal }), node.states()]
    await Promise.all([aborted.next(), returned.next()])
    const pending = [aborted.next(), returned.next()]
    await nextTurn()
    controller.abort()
    expect(await Promise.all([...pending, returned.return()])).toEqual([DONE, DONE, DONE])
    expect(countListeners(controller.signal)).toBe(0)
  })

  it("rejects a read with its signal's reason", async () => {
    const node = await getNode()
    const controller = new AbortController()
    const options = { ...LONG_TIMEOUT, signal: controller.signal }
    expect(await node.read(() => 1, options)).toBe(1)
    expect(countListeners(controller.signal)).toBe(0)
    const pending = getError(node.read(() => 1, options))
    controller.abort()
    expect(await pending).toBe(controller.signal.reason)
  })

  it("ends whileLeader, and aborts its job, when its signal aborts", async () => {
    const node = await getNode()
    const controller = new AbortController()
    const job = (signal: AbortSignal) => eventually(() => signal.aborted)
    const ended = node.whileLeader(job, { signal: controller.signal })
    await nextTurn()
    controller.abort()
    expect(await ended).toBeUndefined()
  })
})
