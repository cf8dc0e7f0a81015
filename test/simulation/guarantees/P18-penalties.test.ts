/**
 * Simulates penalties with limits so low that normal load reaches them. The checkers verify that no
 * correct member is ever disconnected and that all calls complete.
 */
import { describe, expect, it } from "vitest"
import { Bracha } from "../../../apps/reliable-broadcast/bracha.ts"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { PenaltyPolicy } from "../../../src/server/accounts.ts"
import {
  encodeCalls,
  type ScriptContext,
  type SimulateOptions,
  type SimulationRun,
  simulate
} from "../../../src/testing/internal.ts"
import { makeClientChannels } from "../../../src/testing/simulator/network/endpoints.ts"
import { START_MS } from "../../../src/testing/simulator/network/world.ts"
import { encodeMessage } from "../../../src/wire/envelope.ts"
import { makeSessionKey } from "../../../src/wire/messages/laneKey.ts"
import {
  type ClientMessage,
  getMethodId,
  type PeerMessage
} from "../../../src/wire/messages/message.ts"
import { PROTOCOLS } from "../../sim/protocols.ts"
import { scaleSeeds } from "../../support/seeds.ts"

const STRICT: PenaltyPolicy = { onFault: "disconnect" }
/** Penalizes a member for its first fault. */
const NO_FAULT: Partial<Limits> = { faultsMax: 0, penaltyMsMin: 200, penaltyMsMax: 2_000 }
/** A budget that a backlog or a few concurrent calls exceed. */
const SLOWLY: Partial<Limits> = { workPerTick: 300, workBurst: 30_000, callsOpenMax: 32 }

/** Sums a counter over the correct nodes. */
const count = ({ nodes, correct }: SimulationRun, name: "throttled" | "refused"): number =>
  nodes
    .filter(({ node }) => correct.includes(node))
    .reduce((sum, { running }) => sum + (running?.accounts.counters[name] ?? 0), 0)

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
      cut += run.nodes.flatMap(({ banned }) => banned).length
    }
    expect(cut > 0).toBe(PROTOCOLS[name]!.model === "byzantine")
  })

  it.each(Object.keys(PROTOCOLS))("completes all calls of %s within a small budget", (name) => {
    for (let seed = 1; seed <= scaleSeeds(2); seed++) {
      const run = simulate({ ...makeOptions(name), seed, limits: SLOWLY })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
    }
  })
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

describe("the work budget", () => {
  const limits = {
    ...SLOWLY,
    faultsMax: 2 ** 30,
    bodyBytesMax: 2 ** 14,
    clientsBytesMax: 2 ** 20
  }
  const options = { ...makeOptions("reliable-broadcast"), crash: false, limits }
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
      slowed += count(run, "throttled")
    }
    expect(slowed * LIMITS.tickMs).toBeGreaterThan(1_000)
  })

  it("rejects a flooding client, while other calls complete", () => {
    let refused = 0
    for (let seed = 1; seed <= scaleSeeds(2); seed++) {
      const run = simulate({ ...options, seed, script: spam(SPAMMER, 4, calls) })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      refused += count(run, "refused")
    }
    expect(refused).toBeGreaterThan(1_000)
  })
})
