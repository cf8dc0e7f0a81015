/**
 * Simulates penalties with limits so low that normal load reaches them. The checkers verify that no
 * correct member is ever disconnected and that all calls complete.
 */
import { describe, expect, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import type { Limits } from "../../src/base/limits.ts"
import type { PenaltyPolicy } from "../../src/server/penalties.ts"
import {
  encodeCalls,
  type ScriptContext,
  type SimulateOptions,
  type SimulationRun,
  simulate
} from "../../src/testing/internal.ts"
import { makeClientChannels } from "../../src/testing/simulator/network/endpoints.ts"
import { START_MS } from "../../src/testing/simulator/network/world.ts"
import { encodeMessage } from "../../src/wire/envelope.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import {
  type ClientMessage,
  getMethodId,
  type PeerMessage
} from "../../src/wire/messages/message.ts"
import { PROTOCOLS } from "../sim/protocols.ts"
import { scaleSeeds } from "../support/seeds.ts"

const STRICT: PenaltyPolicy = { onSpam: "disconnect", onFault: "disconnect" }
/** Penalizes a member for its first fault. */
const NO_FAULT: Partial<Limits> = { faultsMax: 0, penaltyMsMin: 200, penaltyMsMax: 2_000 }
/** Rate limits that a backlog or a few concurrent calls exceed. */
const SLOWLY: Partial<Limits> = {
  memberMessagesPerSecond: 300,
  rateBurstMs: 100,
  clientMessagesPerSecond: 640,
  clientBytesPerSecond: 2 ** 30,
  callsOpenMax: 32
}

const disconnected = (run: SimulationRun): ReadonlyArray<string> =>
  run.nodes.flatMap(({ node, penalties }) =>
    penalties.disconnected.map((other) => `${node}>${other}`)
  )
const slowedMs = (run: SimulationRun): number =>
  Math.max(0, ...run.nodes.flatMap(({ penalties }) => [...penalties.slowedMs.values()]))

const makeOptions = (name: string): Omit<SimulateOptions, "seed"> => {
  const { spec, model, guarantees, nodes, calls } = PROTOCOLS[name]!
  return {
    spec,
    model,
    nodes,
    guarantees,
    choices: encodeCalls(spec, calls),
    byzantine: model === "byzantine" ? 1 : 0,
    faults: "all",
    crash: true,
    policy: STRICT
  }
}

describe("the strictest penalty policy with all faults enabled", () => {
  it.each(Object.keys(PROTOCOLS))("never disconnects a correct member of %s", (name) => {
    let cut = 0
    for (let seed = 1; seed <= scaleSeeds(2); seed++) {
      const run = simulate({ ...makeOptions(name), seed, limits: NO_FAULT })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      cut += disconnected(run).length
    }
    expect(cut > 0).toBe(PROTOCOLS[name]!.model === "byzantine")
  })

  it.each(Object.keys(PROTOCOLS))(
    "throttles members of %s for less than half of a run, and all calls complete",
    (name) => {
      let most = 0
      for (let seed = 1; seed <= scaleSeeds(2); seed++) {
        const run = simulate({ ...makeOptions(name), seed, limits: SLOWLY })
        expect(run.failure, `seed ${seed}`).toBeUndefined()
        most = Math.max(most, slowedMs(run) / run.virtualMs)
      }
      console.log(
        `${name}: a member was slowed down for at most ${Math.round(most * 100)} % of a run`
      )
      expect(most).toBeLessThan(0.5)
    }
  )
})

const SPAMMER = 120_000

/** Sends `perMs` messages per millisecond to each node, from 100 ms to 3 s of virtual time. */
const spam =
  (from: number, perMs: number, messages: (n: number) => PeerMessage | ClientMessage) =>
  ({ world: { network, time }, nodes: all }: ScriptContext): void => {
    const nodes = new Set(all.map(({ node }) => node).filter((node) => node !== from))
    if (from === SPAMMER) {
      network.attach(from, makeClientChannels(from))
      for (const node of nodes) network.join(from, node)
    }
    let sent = 0
    const more = (): void => {
      for (let left = perMs; left > 0; left--) {
        const bytes = encodeMessage(messages(sent++))
        for (const node of nodes) network.send(from, node, bytes)
      }
      if (time.nowMs < 3_000) time.after(1, more)
    }
    time.after(100, more)
  }

const [{ body: text } = { body: new Uint8Array() }] = makeOptions("reliable-broadcast").choices
const place = (n: number) => ({
  session: makeSessionKey(START_MS, new Uint8Array(16).fill(n % 251)),
  index: 1 + (n % 64)
})
const spamMessages = (n: number): PeerMessage => {
  const { session: lane, index } = place(n)
  const method = getMethodId(Bracha.spec.methods.find(({ call }) => call === "phase")!.fullName)
  const message = { kind: "phase", sequence: n + 1, round: 0, ackedBelow: 1, body: text } as const
  return n % 3 === 0 ? { kind: "retransmit", sequence: 1 } : { ...message, lane, index, method }
}
const calls = (n: number): ClientMessage => ({
  kind: "request",
  ...place(n),
  ackedBelow: 1,
  deadlineMs: 0,
  body: text,
  method: getMethodId(Bracha.spec.methods.find(({ call }) => call === "multiparty")!.fullName)
})

describe("rate limiting", () => {
  const rates = { ...SLOWLY, clientMessagesPerSecond: 1_000 }
  const options = { ...makeOptions("reliable-broadcast"), crash: false, limits: rates }
  const byzantineOf = (seed: number): number | undefined => {
    const { correct, nodes } = simulate({ ...options, seed })
    return nodes.find(({ node }) => !correct.includes(node))?.node
  }

  it("throttles a Byzantine member that floods its peers, while calls complete", () => {
    let slowed = 0
    for (let seed = 1; seed <= scaleSeeds(2); seed++) {
      const spammer = byzantineOf(seed)
      if (spammer === undefined) continue
      const run = simulate({ ...options, seed, script: spam(spammer, 2, spamMessages) })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      for (const { node, penalties } of run.nodes) {
        if (node !== spammer) slowed += penalties.slowedMs.get(spammer) ?? 0
      }
    }
    expect(slowed).toBeGreaterThan(1_000)
  })

  it("rejects and disconnects a flooding client, while other calls complete", () => {
    const total = { refused: 0, clientsDisconnected: 0 }
    for (let seed = 1; seed <= scaleSeeds(2); seed++) {
      const run = simulate({ ...options, seed, script: spam(SPAMMER, 4, calls) })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      for (const { running, node } of run.nodes) {
        if (!run.correct.includes(node)) continue
        total.refused += running!.penalties.counters.refused
        total.clientsDisconnected += running!.penalties.counters.clientsDisconnected
      }
    }
    expect(total.refused).toBeGreaterThan(1_000)
    expect(total.clientsDisconnected).toBeGreaterThan(0)
  })
})
