/** A listed client that signs validly cannot make the backups replace a correct primary. */

import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { expect, it } from "vitest"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { OperationSchema } from "../../../gen/quorate/v1/application_pb.ts"
import { concatBytes } from "../../../src/base/bytes.ts"
import { LIMITS, REPLY_CACHE_LIMITS } from "../../../src/base/limits.ts"
import { getCodec } from "../../../src/protocol/codec.ts"
import type { ScriptContext } from "../../../src/testing/internal.ts"
import { makeClientChannels } from "../../../src/testing/simulator/network/endpoints.ts"
import { START_MS } from "../../../src/testing/simulator/network/world.ts"
import { encodeMessage } from "../../../src/wire/envelope.ts"
import type { LaneKey } from "../../../src/wire/messages/laneKey.ts"
import { getMethodId, type Request } from "../../../src/wire/messages/message.ts"
import {
  ColludingClient,
  expectView,
  get,
  type Handler,
  overrideHandlers,
  put,
  runScenario,
  startAfter
} from "./byzantine.ts"

const ENDPOINT = 100_900
const [PRIMARY, BACKUPS, ALL] = [[1], [2, 3, 4], [1, 2, 3, 4]]
const { encode } = getCodec(OperationSchema)
const encodePut = (value: string) =>
  encode(StateMachine.encodeCall(Store.method.put, { key: "hostile", value }))
const VALID = encodePut("v")
const INVALID = encode({ content: Uint8Array.of(0xff) })
const limits = { sessionsMax: 16 }

interface Attacker {
  readonly send: (to: ReadonlyArray<number>, request?: Partial<Request>) => void
  readonly open: () => LaneKey
  readonly after: (ms: number, action: () => void) => void
}
/** Each attack prepares some nodes, and then sends call 1 of its session to the others. */
const ATTACKS: Record<string, (attacker: Attacker) => void> = {
  "does nothing else": () => {},
  "acknowledges the call": ({ send }) =>
    send(PRIMARY, { index: 5_000, ackedBelow: 5_000, body: INVALID }),
  "sends an invalid operation under the same index": ({ send }) => send(PRIMARY, { body: INVALID }),
  "fills the session table": ({ send, open }) => {
    for (let i = 0; i < limits.sessionsMax - 2; i++)
      send(PRIMARY, { session: open(), body: INVALID })
  },
  "has a call executed that moves the reply cache past it": ({ send }) => {
    send(BACKUPS)
    send(ALL, { index: REPLY_CACHE_LIMITS.callsMax + 1, ackedBelow: 2 })
  },
  "uses call numbers that are out of range": ({ send }) => {
    for (const index of [2 ** 32, 2 ** 52]) send(ALL, { index, ackedBelow: index })
  }
}

/** A period in which the client sends calls to some nodes every 100 ms. */
type Load = readonly [fromMs: number, toMs: number, to: Array<number>, count: number, bytes: number]

/** Each attack sets a record for throughput, which the primary then cannot repeat. */
const LOADS: Record<string, ReadonlyArray<Load>> = {
  "larger calls": [
    [0, 3_000, BACKUPS, 4, 1],
    [3_000, 3_100, BACKUPS, 60, 60_000]
  ],
  "calls that only the backups receive": [
    [0, 3_000, ALL, 14, 1],
    [0, 8_000, BACKUPS, 1, 1],
    [3_000, 8_000, BACKUPS, 2, 1]
  ]
}

const sendLoads =
  (loads: ReadonlyArray<Load>) =>
  ({ send, after }: Attacker) => {
    let index = 1
    for (const [fromMs, toMs, to, count, bytes] of loads) {
      const body = encodePut("v".repeat(bytes))
      for (let atMs = fromMs; atMs < toMs; atMs += 100)
        for (let i = 0; i < count; i++) after(atMs, () => send(to, { index: ++index, body }))
    }
  }

const runAttack = (
  attack: (attacker: Attacker) => void,
  isMirrored: boolean,
  lastsMs = 0,
  more = {},
  nodeMbitPerSec?: number,
  overrides: Partial<Parameters<typeof runScenario>[0]> = {}
) => {
  let nowMs = 0
  const script = ({ world: { time, network } }: ScriptContext): void => {
    const client = new ColludingClient()
    let sessions = 0
    const open = () => client.session(++sessions, Math.floor(nowMs) - START_MS)
    network.attach(ENDPOINT, makeClientChannels(ENDPOINT))
    for (const node of ALL) network.join(ENDPOINT, node)
    time.after(2_000, () => {
      const session = open()
      const method = getMethodId("pbft.v1.Pbft/Submit")
      const send: Attacker["send"] = (to, fields) => {
        const first = { session, index: 1, ackedBelow: 1, method, deadlineMs: 0, body: VALID }
        const request = client.sign({ kind: "request", ...first, ...fields })
        const recipients = !isMirrored || to === ALL ? to : to === PRIMARY ? BACKUPS : PRIMARY
        for (const node of recipients)
          network.send(ENDPOINT, node, encodeMessage(request), "request")
      }
      attack({ send, open, after: (ms, action) => time.after(ms, action) })
      time.after(100, () => send(BACKUPS))
    })
  }
  // The Byzantine replica suspects the primary too, so one correct backup would be enough.
  const faultyProtocol = overrideHandlers(
    { tick: ({ forward }) => forward.suspect({ view: 1 }) },
    pbft(store)
  )
  const later = Effect.andThen(get("x"), expectView(0))
  const clients = [Effect.andThen(put("x", "a"), startAfter(6_000 + lastsMs, later))]
  const scenario = { node: 4, protocol: pbft(store), faultyProtocol, clients, script }
  const tick: Handler = ({ clock }, correct) => {
    nowMs = clock.nowMs
    return correct()
  }
  const timing = {
    scriptMs: 8_000 + lastsMs,
    ...(lastsMs > 0 && { roundTripMs: 4, nodeMbitPerSec })
  }
  return runScenario(
    { ...scenario, ...timing, limits: { ...LIMITS, ...limits, ...more }, ...overrides },
    { tick }
  )
}

it.each(Object.entries(ATTACKS))(
  "the primary orders a call that only the backups have, even if the client %s",
  (_, attack) => expect(runAttack(attack, false).reason).toBeUndefined()
)

it.each(Object.entries(ATTACKS))(
  "the backups prepare a call that only the primary has, even if the client %s",
  (_, attack) => expect(runAttack(attack, true).reason).toBeUndefined()
)

it.each(Object.entries(LOADS))(
  "the throughput monitor does not blame the primary for %s",
  (_, loads) => expect(runAttack(sendLoads(loads), false, 6_000).reason).toBeUndefined()
)

it("nor for missing a record in bytes, which a client has faked at one backup", () => {
  const [decoy, large] = [encodePut("v".repeat(200_000)), encodePut("v".repeat(500_000))]
  const attack = ({ send, after }: Attacker) => {
    let last = 1
    const takeId = () => ({ index: ++last, ackedBelow: Math.max(1, last - 150) })
    for (let atMs = 200; atMs < 2_600; atMs += 10) {
      const id = takeId()
      after(atMs, () => send([2], { ...id, body: decoy }))
      after(atMs + 40, () => send([1, 3, 4], id))
    }
    for (let atMs = 2_800; atMs < 9_500; atMs += 115)
      after(atMs, () => send(ALL, { ...takeId(), body: large }))
  }
  expect(runAttack(attack, false, 6_000, {}, 80).reason).toBeUndefined()
})

it.each([
  ["a small call behind a backlog that only the primary has", 12, 1],
  ["a large call behind such a backlog", 12, 1_000_000],
  ["a large call that only the backups have", 0, 1_000_000]
])("at 100 Mbit/s, the backups do not blame the primary for %s", (_, backlog, bytes) => {
  const load = sendLoads([
    [0, 1, PRIMARY, backlog, 1_000_000],
    [300, 301, BACKUPS, 1, bytes]
  ])
  expect(runAttack(load, false, 1_000, {}, 100).reason).toBeUndefined()
})

it.each([
  ["small", VALID],
  ["invalid", INVALID]
])("nor for calls that are large for the primary and %s for the backups", (_, other) => {
  const body = encodePut("v".repeat(1_000_000))
  const attack = ({ send }: Attacker) => {
    for (let index = 2; index < 14; index++) {
      send(PRIMARY, { index, body })
      send(BACKUPS, { index, body: other })
    }
  }
  expect(runAttack(attack, false, 1_000, {}, 100).reason).toBeUndefined()
})

it.each([1, 100_000])("nor for a call of %i bytes behind many small batches", (bytes) => {
  const load = sendLoads([
    [0, 1, PRIMARY, 900, 1],
    [300, 301, BACKUPS, 1, bytes]
  ])
  const protocol = pbft(store, { batchMax: 4 })
  const slowGroup = { protocol, faultyProtocol: protocol, roundTripMs: 100 }
  expect(runAttack(load, false, 3_000, {}, undefined, slowGroup).reason).toBeUndefined()
})

it("the backups do not throttle the primary for calls that only the primary receives", () => {
  const load = sendLoads([[0, 4_000, PRIMARY, 25, 1]])
  const budget = { workPerTick: 500, workBurst: 20_000 }
  expect(runAttack(load, false, 2_000, budget).reason).toBeUndefined()
})

it("the backups do not throttle the primary for padding that is never executed", () => {
  const body = concatBytes(VALID, Buffer.alloc(100_000, Uint8Array.of(0x78, 0)))
  const attack = ({ send, after }: Attacker) => {
    for (let i = 0; i < 40; i++) after(100 * i, () => send(PRIMARY, { index: 2 + i, body }))
  }
  const budget = { workPerTick: 500, workBurst: 20_000 }
  expect(runAttack(attack, false, 2_000, budget).reason).toBeUndefined()
})

it("the throughput monitor replaces a primary that delays bundles but avoids timeouts", () => {
  // With 1 s ticks, the primary can delay each batch by 900 ms without causing a timeout.
  const protocol = pbft(store, { tickMs: 1_000 })
  const onTurnEnd: Handler = ({ state, clock, wait }, correct) =>
    clock.uptimeMs > 11_000 && clock.nowMs < state.proposed.pipeline?.proposals.at(-1).atMs + 900
      ? wait
      : correct()
  const faultyProtocol = overrideHandlers({ onTurnEnd }, protocol)
  const writes = Effect.replicateEffect(put("x", "a"), 800, { concurrency: 8 })
  const clients = [Effect.andThen(writes, expectView(1))]
  const scenario = {
    protocol,
    faultyProtocol,
    clients,
    limits: { windowCalls: 16, earlyVotesMax: 16 }
  }
  // With steady disks, the backups measure a peak before the primary slows down.
  const script = ({ nodes }: ScriptContext) => {
    for (const node of nodes) node.limitDiskLatency(2)
  }
  expect(runScenario({ ...scenario, script, roundTripMs: 64 }).reason).toBeUndefined()
})
