/** Restarts replicas with other code than that which executed their logs. */
import { Code, ConnectError } from "@connectrpc/connect"
import { Effect, Layer, ManagedRuntime } from "effect"
import { Quorum, StateMachine, Table } from "quorate"
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { WINDOW } from "../../apps/pbft/checkpoints.ts"
import { type Seat, Seats } from "../../examples/seats/gen/seats/v1/seats_pb.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** Versions of a service differ in a part of one method, and in the fields that they add. */
const makeSeats = (check: (request: Seat) => void, added = {}) =>
  StateMachine.make(Seats, {
    initial: () => ({ ...added, users: new Table<string>() }),
    tentative: true,
    writes: {
      hold: ({ users }, request) => {
        if (users.has(request.seat)) throw new ConnectError("taken", Code.AlreadyExists)
        users.set(request.seat, request.user)
        check(request)
        return request
      },
      confirm: () => ({})
    },
    reads: { get: ({ users }, { seat }) => ({ user: users.get(seat) ?? "" }) }
  })

const buggy = makeSeats(({ user }) => {
  if (user === "ann") throw new TypeError("a bug")
  if (user === "eve") throw new ConnectError("a mistaken rule", Code.PermissionDenied)
})
const fixed = makeSeats(() => {})
const broken = makeSeats(() => {
  throw new TypeError("a new bug")
})
const withField = makeSeats(() => {}, { limit: 1 })
const withTable = StateMachine.make(Seats, {
  initial: () => ({ added: new Table<string>(), users: new Table<string>() }),
  tentative: true,
  writes: {
    hold: ({ added, users }, request) => {
      ;(request.seat === "new" ? added : users).set(request.seat, request.user)
      return request
    },
    confirm: () => ({})
  },
  reads: {
    get: ({ added, users }, { seat }) => ({ user: users.get(seat) ?? added.get(seat) ?? "" })
  }
})

describe.each([
  { name: "Multi-Paxos", replicate: paxos, service: Paxos, options: {} },
  { name: "PBFT", replicate: pbft, service: Pbft, options: BYZANTINE },
  { name: "Heterogeneous Paxos", replicate: hetpaxos, service: HetPaxos, options: BYZANTINE }
])("with $name", ({ replicate, service, options }) => {
  const setUp = async () => {
    const group = await SocketGroup.make({ durable: true, keys: true, clients: "any", ...options })
    // The three services have different types, but the client needs only what they share.
    const consensus = service as typeof Pbft
    const runtime = ManagedRuntime.make(Layer.provide(consensus.layer, group.client))
    onTestFinished(() => runtime.dispose())
    const seats = StateMachine.client(Seats, consensus, LONG_TIMEOUT)
    const restart = async (stateMachine: StateMachine.StateMachine) => {
      for (const id of group.ids) await group.kill(id)
      await Promise.all(group.ids.map((id) => group.start(id, replicate(stateMachine))))
    }
    const hold = (seat: string, user: string) =>
      runtime.runPromise(
        Effect.match(seats.hold({ seat, user }), { onSuccess: () => 0, onFailure: (it) => it.code })
      )
    /** Waits until every replica shows the booking, and has logged that it has executed it. */
    const waitForBooking = async (seat: string, user: string) => {
      const { get } = Seats.method
      for (const [id, node] of group.running) {
        const options = { ...LONG_TIMEOUT, to: [id], policy: Quorum.first() }
        const read = consensus.use((it) => it.read(StateMachine.encodeCall(get, { seat }), options))
        await eventually(async () => {
          expect(StateMachine.decodeResult(get, await runtime.runPromise(read)).user).toBe(user)
          expect(node.runtime.node.engine.isIdle).toBe(true)
        })
      }
    }
    const getLogs = () => Array.from(group.running.values(), (node) => node.runtime.log!)
    await restart(buggy)
    return { group, restart, hold, waitForBooking, getLogs }
  }

  it("a call that threw fails in every replay, also from a checkpoint", async () => {
    const { restart, hold, waitForBooking, getLogs } = await setUp()
    // A Byzantine replica's checkpoint starts at the snapshot that it offers, so it needs one.
    for (let slot = 1; slot <= WINDOW / 2; slot++) await hold(`${slot}`, "bob")
    expect(await hold("A", "ann")).toBe(Code.Internal)
    expect(await hold("A", "eve")).toBe(Code.PermissionDenied)
    expect(await hold("A", "bob")).toBe(0)
    await waitForBooking("A", "bob")
    await restart(fixed)
    await waitForBooking("A", "bob")
    for (const log of getLogs()) log.checkpointWanted = true
    expect(await hold("B", "ann")).toBe(0)
    await waitForBooking("B", "ann")
    await eventually(() => getLogs().every((log) => !log.checkpointWanted && !log.checkpointing))
    await restart(fixed)
    await waitForBooking("A", "bob")
  })

  it("a rolling upgrade can add an empty table, but no other field", async () => {
    const { group, hold, waitForBooking } = await setUp()
    await hold("A", "bob")
    await waitForBooking("A", "bob")
    // Node 1 restarts from a snapshot, and the others from their initial states.
    const log = group.running.get(1)!.runtime.log!
    log.checkpointWanted = true
    await eventually(() => !log.checkpointWanted && !log.checkpointing)
    await group.kill(1)
    await expect(group.start(1, replicate(withField))).rejects.toThrow("may add only empty tables")
    for (const id of group.ids) {
      await group.kill(id)
      await group.start(id, replicate(withTable))
      // The replicas compare their states after this many slots.
      for (let slot = 1; slot <= WINDOW / 2; slot++) await hold(`${id} ${slot}`, "bob")
    }
    expect(await hold("new", "bob")).toBe(0)
    await waitForBooking("new", "bob")
    // The old version knows the call in the log, but would leave the table out when it replays it.
    await group.kill(1)
    await expect(group.start(1, replicate(fixed))).rejects.toThrow('it uses table "added", which')
    await group.start(1, replicate(withTable))
    await waitForBooking("new", "bob")
  })

  it("repeated exceptions cause no checkpoint", async () => {
    const { hold, getLogs } = await setUp()
    const checkpoints = getLogs().map((log) => vi.spyOn(log, "checkpoint"))
    for (let i = 0; i < 20; i++) expect(await hold("A", "ann")).toBe(Code.Internal)
    for (const checkpoint of checkpoints) expect(checkpoint).not.toHaveBeenCalled()
  })

  it("code that fails a call which had succeeded does not start, and changes nothing", async () => {
    const { group, restart, hold, waitForBooking } = await setUp()
    expect(await hold("A", "bob")).toBe(0)
    await waitForBooking("A", "bob")
    await group.kill(1)
    await expect(group.start(1, replicate(broken))).rejects.toThrow(
      /a call that succeeded before the restart now fails in seats.v1.Seats\/Hold: .*a new bug/
    )
    await restart(fixed)
    await waitForBooking("A", "bob")
  })
})
