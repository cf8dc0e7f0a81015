/** P8: Checks a node's table sizes under small limits while a client floods it. */
import { expect, it } from "vitest"
import { LIMITS, type Limits } from "../../src/base/limits.ts"
import { encodeCalls, type ScriptContext, simulate } from "../../src/testing/internal.ts"
import { computeBounds, toGroupShape } from "../../src/testing/invariants/checkBounds.ts"
import { makeClientChannels } from "../../src/testing/simulator/network/endpoints.ts"
import { START_MS } from "../../src/testing/simulator/network/world.ts"
import { encodeMessage } from "../../src/wire/envelope.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { PROTOCOLS } from "../sim/protocols.ts"
import { scaleSeeds } from "../support/seeds.ts"

const SMALL: Partial<Limits> = {
  bodyBytesMax: 512,
  batchBytesMax: 2048,
  batchBytesTarget: 512,
  linkQueueBytesMax: 8192,
  fragmentBytes: 256,
  creditBytes: 3584,
  peerInFlightBytesMax: 1024,
  sentLogBytesMax: 2048,
  logSegmentBytes: 4096,
  sessionsMax: 8,
  sessionsPerClientMax: 4,
  sessionEvictAgeMs: 200,
  windowCalls: 8,
  clientsBytesMax: 300_000,
  earlyVotesMax: 8,
  unresolvedMessagesMax: 4,
  handlerRunsMax: 4,
  peerUnfinishedMax: 64,
  applyAheadMax: 8,
  startWaitMs: 0
}
const FLOODER = 120_000

/** Floods every node with calls in ever new sessions, from 100 ms to 3 s. */
const flood =
  (methods: ReadonlyArray<string>, bodies: ReadonlyArray<Uint8Array>) =>
  ({ world: { network, time }, nodes: all }: ScriptContext): void => {
    network.attach(FLOODER, makeClientChannels(FLOODER))
    const nodes = new Set(all.map(({ node }) => node))
    for (const node of nodes) network.join(FLOODER, node)
    let sent = 0
    const more = (): void => {
      for (let left = 10; left > 0; left--) {
        const number = sent++
        const id = new Uint8Array(16).fill(number % 251)
        const session = makeSessionKey(START_MS + time.nowMs - (time.nowMs % 100), id)
        const method = getMethodId(methods[number % methods.length]!)
        const body = bodies[number % bodies.length]!
        const call = { session, index: 1 + (number % 16), ackedBelow: 1, method, deadlineMs: 0 }
        const bytes = encodeMessage({ kind: "request", ...call, body })
        for (const node of nodes) network.send(FLOODER, node, bytes)
      }
      if (time.nowMs < 3_000) time.after(20, more)
    }
    time.after(100, more)
  }

it.each(Object.keys(PROTOCOLS))("%s stays within small limits under a flood", (name) => {
  const { spec, model, nodes, calls, guarantees } = PROTOCOLS[name]!
  const choices = encodeCalls(spec, calls)
  const methods = spec.methods.filter(({ call }) => call === "multiparty")
  const script = flood(
    methods.map(({ fullName }) => fullName),
    choices.map(({ body }) => body)
  )
  const highest: { [table: string]: number } = {}
  for (let seed = 1; seed <= scaleSeeds(4); seed++) {
    const run = simulate({
      spec,
      model,
      nodes,
      choices,
      seed,
      script,
      limits: SMALL,
      byzantine: model === "byzantine" ? 1 : 0,
      faults: "all",
      crash: true,
      clients: 4,
      guarantees: { ...guarantees, totality: false }
    })
    // The flood may cause other clients' calls to be rejected, but no other kind of failure.
    expect(run.failure ?? "", `seed ${seed}`).not.toMatch(/P8|threw|halted/)
    for (const [table, count] of Object.entries(run.checkers.peakSizes)) {
      highest[table] = Math.max(count, highest[table] ?? 0)
    }
  }
  const bounds = computeBounds({ ...LIMITS, ...SMALL }, toGroupShape(spec, nodes))
  const rows = Object.entries(bounds).map(
    ([table, most]) => `  ${table}: at most ${most}, highest seen ${highest[table]}`
  )
  console.log(`${name}, with small limits and a flood:\n${rows.join("\n")}`)
  // Guard against a vacuous pass: the flood must have filled the session table.
  expect(highest["sessions"]).toBe(SMALL.sessionsMax)
})
