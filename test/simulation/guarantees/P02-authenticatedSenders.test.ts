/**
 * P2: The link authenticates `from`, and a signature authenticates `author` if it differs from
 * `from`. A Byzantine node therefore cannot vote on behalf of another node.
 */

import { describe, expect, it } from "vitest"
import { Bracha } from "../../../apps/reliable-broadcast/bracha.ts"
import type { Engine } from "../../../src/server/engine/engine.ts"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import type { WalEntry } from "../../../src/server/engine/types/walRecord.ts"
import { encodeCalls, type SimulateOptions, simulate } from "../../../src/testing/internal.ts"
import { encodeLane } from "../../../src/wire/messages/laneKey.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import { makeProofProtocol } from "../../support/protocols/signedProtocol.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import { echo, getLogEntries, receive } from "../../support/stepped/engineHelpers.ts"
import { bracha, makeRequest } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"
import { wrapStep } from "../mutations.ts"

const SEEDS = scaleSeeds(5)

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")

/** Records the messages that nodes sent, and the votes that correct nodes counted. */
class VoteRecorder {
  /** The messages that nodes wrote to their WALs, including messages that were later lost. */
  readonly sent = new Set<string>()
  readonly counted: Array<{
    readonly key: string
    readonly author: number
    readonly body: string
  }> = []

  engine(engine: Engine, node: number) {
    const note = (entry: WalEntry): void => {
      if (entry.kind !== "phase") return
      const { lane, index, method, round } = entry
      const key = `${hex(encodeLane(lane))}/${index} ${method} ${round}`
      this.sent.add(`${node} ${key} ${hex(entry.body)}`)
    }
    return wrapStep((step) => (input) => {
      const outputs = step(input)
      for (const it of outputs) if (it.kind === "store") it.record.entries.forEach(note)
      return outputs
    })(engine, node)
  }

  /** Wraps the handlers to record every vote that they receive. */
  over(spec: ProtocolSpec): ProtocolSpec {
    return wrapHandlers(spec, (run, of) => {
      if (of.kind !== "method" || of.method.call !== "phase") return run
      const { fullName, input } = of.method
      return (it) => {
        const { session, index } = it.call
        const key = `${hex(session)}/${index} ${getMethodId(fullName)} ${it.round}`
        const votes = it.votes?.all ?? [{ from: it.author, message: it.message }]
        for (const { from, message } of votes)
          this.counted.push({ key, author: from, body: hex(input.encode(message)) })
        return run(it)
      }
    })
  }

  /** Returns the counted votes that are attributed to a correct node that never sent them. */
  inventedFor(correct: ReadonlyArray<number>): ReadonlyArray<string> {
    return this.counted
      .filter(({ author }) => correct.includes(author))
      .filter(({ key, author, body }) => !this.sent.has(`${author} ${key} ${body}`))
      .map(({ key, author }) => `${author} ${key}`)
  }
}

/** Few runs forge messages, so this adds runs until it has seen enough forgeries. */
const runSeeds = (options: Omit<SimulateOptions, "seed">, forgedMin = 0) => {
  let [votes, forged, relayed] = [0, 0, 0]
  for (let seed = 1; seed <= (forged < forgedMin ? 20 * SEEDS : SEEDS); seed++) {
    const watch = new VoteRecorder()
    const engines: Array<Engine> = []
    const run = simulate({
      ...options,
      seed,
      decorate: {
        spec: (spec, node) => (node === 0 ? spec : watch.over(spec)),
        engine: (engine, node) => {
          engines.push(engine)
          return watch.engine(engine, node)
        }
      }
    })
    expect(run.failure, `seed ${seed}`).toBeUndefined()
    expect(watch.inventedFor(run.correct), `seed ${seed}`).toEqual([])
    votes += watch.counted.length
    for (const { counters } of engines.map(({ status }) => status)) {
      forged += (counters["bad_signature"] ?? 0) + (counters["unsigned_author"] ?? 0)
      relayed += counters["relayed_dropped"] ?? 0
    }
  }
  return { votes, forged, relayed }
}

const base = { nodes: 4, byzantine: 1, model: "byzantine", faults: "all", crash: true } as const
const guarantees = { totality: false, quorums: false }

describe("P2: authenticated senders", () => {
  it("counts only messages that their author sent, in a signed phase", () => {
    const { spec: unbounded } = makeProofProtocol()
    // A padded vote would make the certificate that contains it too large to send.
    const methods = unbounded.methods.map((it) =>
      it.name === "prepare" ? { ...it, maxBytes: 64 } : it
    )
    const spec = { ...unbounded, methods }
    const choices = encodeCalls(spec, { submit: [{ text: "a" }, { text: "b" }] })
    const { votes, forged } = runSeeds({ ...base, spec, choices, guarantees }, 51)
    expect(votes).toBeGreaterThan(1000)
    expect(forged).toBeGreaterThan(50)
  })

  it("drops a message that claims another author, in an unsigned phase", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.call(1, makeRequest("rb", "broadcast", { text: "a" }))
    // Node 1 would send a ready after three echoes, so the forged echoes must not count.
    for (const author of [2, 3, 4]) receive(nodes, 1, 2, echo(author, { author, round: 0 }))
    const { counters } = nodes.engines.get(1)!.status
    expect(counters["unsigned_author"]).toBe(2)
    expect(getLogEntries(nodes, 1, "phase").map(({ method }) => method)).toEqual([
      getMethodId("rb/echo")
    ])
  })

  it("counts only messages that their sender sent, in a protocol without signatures", () => {
    const { spec } = Bracha
    const choices = encodeCalls(spec, { broadcast: [{ text: "a" }, { text: "b" }] })
    expect(runSeeds({ ...base, spec, choices, guarantees }).votes).toBeGreaterThan(1000)
  })
})
