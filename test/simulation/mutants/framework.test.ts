/**
 * Mutation tests for the simulator. Each mutant wraps the engine to inject one bug, which the
 * simulator must detect. This shows that the checkers are capable of failing.
 */
import { describe, it } from "vitest"
import { NormalCase } from "../../../apps/pbft/normalCase.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import type { Quorum } from "../../../src/quorum/quorumPredicate.ts"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import type { Input } from "../../../src/server/engine/types/input.ts"
import type { Output } from "../../../src/server/engine/types/output.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import type { WalEntry } from "../../../src/server/engine/types/walRecord.ts"
import {
  encodeCalls,
  type ReplicaDecorator,
  type SimulateOptions,
  simulate
} from "../../../src/testing/internal.ts"
import type { PeerMessage } from "../../../src/wire/messages/message.ts"
import { PROTOCOLS } from "../../sim/protocols.ts"
import { findKnownSeed } from "../../support/seeds.ts"
import {
  overrideEngine,
  reexecutesCalls,
  replyBeforeDurable,
  skipOnReplay,
  wrapStep
} from "../mutations.ts"

/** The rarest bugs need a few hundred seeds. */
const SEEDS_MAX = 6_000

type Options = Omit<SimulateOptions, "seed">
const makeOptions = (name: string): Options => {
  const { spec, model, nodes, calls } = PROTOCOLS[name]!
  const { totality } = PROTOCOLS[name]!.guarantees
  const byzantine = model === "byzantine" ? 1 : 0
  const choices = encodeCalls(spec, calls)
  const faults = { byzantine, faults: "all", crash: true } as const
  // Bugs must be found by their effects, not by counting senders.
  const guarantees = { totality, quorums: false }
  return { spec, model, nodes, choices, guarantees, ...faults }
}
const RB = makeOptions("reliable-broadcast")
const CROWDED: Options = {
  ...RB,
  guarantees: { totality: false, quorums: false },
  clients: 6,
  limits: { sessionsMax: 3, sessionEvictAgeMs: 200 }
}
/** Without faults, every call reaches all nodes, so totality must hold. */
const CALM_MEET: Options = {
  ...makeOptions("waiting"),
  faults: "none",
  guarantees: { totality: true, quorums: true }
}
/** Uses large payloads, so that nodes write checkpoints. */
const LONG: Options = {
  ...RB,
  choices: encodeCalls(RB.spec, { broadcast: [{ text: "a".repeat(300) }] }),
  callsPerClient: 16
}
/** Overflows a protocol lane, because the checkers excuse calls behind a session's window. */
const TWO_SLOTS: Options = {
  ...RB,
  spec: {
    ...NormalCase.spec,
    stateful: { ...NormalCase.spec.stateful!, lanes: { slots: { window: 2 } } }
  },
  choices: encodeCalls(NormalCase.spec, { add: [{ amount: 1 }] }),
  byzantine: 0,
  crash: false,
  callsPerClient: 8
}
/** Node 3 receives nothing between a checkpoint and its next restart. */
const RESTART_AT_CHECKPOINT: Options = {
  ...makeOptions("sum"),
  faults: "none",
  clients: 4,
  callsPerClient: 30,
  behavior: { gapMsMax: 100 },
  limits: { bodyBytesMax: 1_024 },
  script: ({ world: { time, network }, nodes }) =>
    time.after(300, () => {
      const replica = nodes[2]!
      const { engine } = replica.running!
      const checkpoint = engine.checkpoint.bind(engine)
      engine.checkpoint = () => {
        time.after(0, () => {
          for (const peer of [1, 2]) network.cut(peer, 3, 500)
        })
        time.after(400, () => {
          replica.crash()
          replica.boot()
        })
        return checkpoint()
      }
    })
}

const receiving = (change: (message: PeerMessage, from: NodeId) => PeerMessage | undefined) =>
  wrapStep((step) => (input) => {
    if (input.kind !== "message") return step(input)
    const message = change(input.message, input.from)
    return message === undefined ? [] : step({ ...input, message })
  })
const sending = (change: (message: PeerMessage) => PeerMessage | undefined) =>
  wrapStep(
    (step) => (input) =>
      step(input).flatMap((output): ReadonlyArray<Output> => {
        if (output.kind !== "send") return [output]
        const message = change(output.message)
        return message === undefined ? [] : [{ ...output, message }]
      })
  )
const logging = (change: (entries: ReadonlyArray<WalEntry>) => ReadonlyArray<WalEntry>) =>
  wrapStep(
    (step) => (input) =>
      step(input).flatMap((output): ReadonlyArray<Output> => {
        if (output.kind !== "store") return [output]
        const entries = change(output.record.entries)
        return entries.length === 0 ? [] : [{ ...output, record: { entries } }]
      })
  )

const oneFewer = (quorum: Quorum): Quorum => ({
  name: quorum.name,
  sizeMin: quorum.sizeMin - 1,
  has: (set) => set.count >= quorum.sizeMin - 1
})

/** Drops a session's phase messages until the session's first request arrives. */
const earlyVotesLost: NonNullable<ReplicaDecorator["engine"]> = (engine, node) => {
  const named = new Set<string>()
  const drop = wrapStep((step) => (input: Input) => {
    if (input.kind === "request") named.add(input.request.session)
    const lost = input.kind === "message" && input.message.kind === "phase"
    return lost && !named.has(input.message.lane) ? [] : step(input)
  })
  return drop(engine, node)
}
const acknowledgesOneTooMany = wrapStep((step) => (input) => {
  if (input.kind !== "request") return step(input)
  const { request } = input
  const ackedBelow = Math.min(request.index, request.ackedBelow + 1)
  return step({ ...input, request: { ...request, ackedBelow } })
})
/** Attributes node 2's phase messages to node 3. */
const authorsMixedUp = wrapStep((step) => (input) => {
  const wrong = input.kind === "message" && input.message.kind === "phase" && input.from === 2
  return step(wrong ? { ...input, from: 3 } : input)
})
const lastMessageForgotten = wrapStep((step) => (input) => {
  if (input.kind !== "replay") return step(input)
  const { entries } = input.record
  const last = entries.findLastIndex(({ kind }) => kind === "phase")
  return step({ ...input, record: { entries: entries.filter((_, i) => i !== last) } })
})
const repliesSwapped: NonNullable<ReplicaDecorator["engine"]> = (engine, node) => {
  let before: Uint8Array | undefined
  const swap = wrapStep(
    (step) => (input) =>
      step(input).map((output) => {
        if (output.kind !== "reply" || output.reply.code !== undefined) return output
        const body = before ?? output.reply.body
        before = output.reply.body
        return { ...output, reply: { ...output.reply, body } }
      })
  )
  return swap(engine, node)
}

/** Attributes a duplicate phase message to the next member, so that the vote counts twice. */
const votesCountedTwice: NonNullable<ReplicaDecorator["engine"]> = (engine, node) => {
  const received = new Set<string>()
  const count = wrapStep((step) => (input) => {
    if (input.kind !== "message" || input.message.kind !== "phase") return step(input)
    const { from, message } = input
    const again = received.has(`${from}/${message.sequence}`)
    received.add(`${from}/${message.sequence}`)
    return step(again ? { ...input, from: (from % 4) + 1 } : input)
  })
  return count(engine, node)
}
/** Never retransmits messages that a member acknowledged before it restarted. */
const ackKeptPastRestart: NonNullable<ReplicaDecorator["engine"]> = (engine, node) => {
  const confirmed = new Map<NodeId, number>()
  const keep = receiving((m, from) => {
    if (m.kind === "progress") confirmed.set(from, Math.max(m.received, confirmed.get(from) ?? 0))
    if (m.kind !== "retransmit" || m.sequence === 0) return m
    return { ...m, sequence: Math.max(m.sequence, (confirmed.get(from) ?? 0) + 1) }
  })
  return keep(engine, node)
}
/** Never resends messages that a member reported as finished, even if their instances never end. */
const standingSentOnce: NonNullable<ReplicaDecorator["engine"]> = (engine, node) => {
  const finished = new Map<NodeId, number>()
  const once = wrapStep((step) => (input) => {
    if (input.kind === "message" && input.message.kind === "progress")
      finished.set(input.from, Math.max(input.message.finished, finished.get(input.from) ?? 0))
    return step(input).filter((output) => {
      if (output.kind !== "send" || output.message.kind !== "phase") return true
      return output.message.sequence > (finished.get(output.to) ?? 0)
    })
  })
  return once(engine, node)
}
/** After an eviction, never retransmits earlier messages, including those of other sessions. */
const evictionForgetsMessages: NonNullable<ReplicaDecorator["engine"]> = (engine, node) => {
  let [last, gone] = [0, 0]
  const forget = wrapStep((step) => (input) => {
    const wants = input.kind === "message" && input.message.kind === "retransmit"
    if (wants && input.message.sequence > 0 && input.message.sequence <= gone) {
      return step({ ...input, message: { ...input.message, sequence: gone + 1 } })
    }
    const outputs = step(input)
    for (const output of outputs) {
      if (output.kind !== "store") continue
      for (const entry of output.record.entries) {
        if (entry.kind === "expiryWatermark") gone = last
        if (entry.kind === "phase") last = entry.sequence
      }
    }
    return outputs
  })
  return forget(engine, node)
}
const checkpoints = (change: (entry: WalEntry) => ReadonlyArray<WalEntry>): ReplicaDecorator => ({
  engine: (engine) =>
    overrideEngine(engine, {
      checkpoint: () => ({ entries: engine.checkpoint().entries.flatMap(change) })
    })
})
/** Applies the first command twice. */
const appliedTwice = (spec: ProtocolSpec): ProtocolSpec => {
  const application = spec.stateful!.stateMachine!
  let first = true
  const apply: typeof application.apply = (...args) => {
    if (first) application.apply(...args)
    first = false
    return application.apply(...args)
  }
  return { ...spec, stateful: { ...spec.stateful, stateMachine: { ...application, apply } } }
}
const waitsForNothing = (spec: ProtocolSpec): ProtocolSpec =>
  wrapHandlers(spec, (run) => (context) => {
    const step = run(context)
    return step === context.wait ? [] : step
  })
const oneStore = wrapStep(
  (step) => (input) => step(input.kind === "peerUp" ? { ...input, storeId: "any" } : input)
)

/** Forgets how many messages each peer has sent, which disables stale-disk detection. */
const nothingHeard: NonNullable<ReplicaDecorator["engine"]> = (engine) =>
  overrideEngine(engine, {
    status: Object.create(engine.status, { getHeard: { value: () => ({ from: 0, by: 0 }) } })
  })

interface Bug {
  readonly bug: string
  readonly options?: Options
  readonly planted: ReplicaDecorator
  /** The failure that the checkers are expected to report. */
  readonly breaks: RegExp
}
const BUGS: ReadonlyArray<Bug> = [
  {
    bug: "one call too many is acknowledged",
    planted: { engine: acknowledgesOneTooMany },
    breaks: /never completed|call \d+ failed/
  },
  {
    bug: "a checkpoint with a lane's first unfinished index one too high",
    options: RESTART_AT_CHECKPOINT,
    planted: checkpoints((e) => [
      e.kind === "lane" ? { ...e, lowWatermark: e.lowWatermark + 1 } : e
    ]),
    breaks: /totality|hole|never completed|at most once|P5/
  },
  {
    bug: "the last phase message of a record is not replayed",
    planted: { engine: lastMessageForgotten },
    breaks: /logged sequence number|P4|P5/
  },
  {
    bug: "an early vote is lost",
    planted: { engine: earlyVotesLost },
    breaks: /totality|never completed/
  },
  {
    bug: "an expiry watermark is not durable",
    options: CROWDED,
    planted: skipOnReplay("expiryWatermark"),
    breaks: /P7|P8/
  },
  {
    bug: "an eviction forgets messages of other sessions",
    options: CROWDED,
    planted: { engine: evictionForgetsMessages },
    breaks: /P5|P6|never completed/
  },
  {
    bug: "a final reply is not logged",
    planted: { engine: logging((entries) => entries.filter(({ kind }) => kind !== "final")) },
    breaks: /P11/
  },
  { bug: "a message is sent before it is durable", planted: replyBeforeDurable, breaks: /P11/ },
  {
    bug: "messages are reported as finished too early",
    planted: {
      engine: sending((m) => (m.kind === "progress" ? { ...m, finished: m.received } : m))
    },
    breaks: /totality|P5|never completed/
  },
  {
    bug: "a member's progress is retained after it restarts",
    planted: { engine: ackKeptPastRestart },
    breaks: /totality|P5|P6|never completed/
  },
  {
    bug: "a restarted member receives no ballots",
    options: makeOptions("counter"),
    planted: { engine: standingSentOnce },
    breaks: /P5/
  },
  {
    bug: "a checkpoint without messages that peers still need",
    options: LONG,
    planted: checkpoints((e) => {
      if (e.kind === "checkpoint") return [{ ...e, firstSent: e.lastSent + 1 }]
      return e.kind === "phase" ? [] : [e]
    }),
    breaks: /totality|P5|P6|never completed/
  },
  {
    bug: "oneCorrect is one member short",
    planted: { system: (system) => ({ ...system, oneCorrect: oneFewer(system.oneCorrect) }) },
    breaks: /agreement|totality|no correct node|never completed|call \d+ failed/
  },
  {
    bug: "messages that were dropped above a window are not requested again",
    options: TWO_SLOTS,
    planted: { engine: sending((m) => (m.kind === "retransmitLane" ? undefined : m)) },
    breaks: /totality|P5|never completed/
  },
  {
    bug: "a rewind is one too high, so the first message is missing",
    planted: {
      engine: receiving((m) =>
        m.kind === "retransmit" && m.sequence > 0 ? { ...m, sequence: m.sequence + 1 } : m
      )
    },
    breaks: /P5|P6|never completed/
  },
  {
    bug: "a message is attributed to the wrong member",
    planted: { engine: authorsMixedUp },
    breaks: /P1|P5|totality|never completed/
  },
  {
    bug: "a vote counts twice",
    planted: { engine: votesCountedTwice },
    breaks: /P1|P5|agreement|totality|no correct node|never completed/
  },
  {
    bug: "a call receives another call's reply",
    planted: { engine: repliesSwapped },
    breaks: /P7|agreement|no correct node/
  },
  {
    bug: "a decision is forgotten",
    options: makeOptions("sum"),
    planted: skipOnReplay("decided"),
    breaks: /at most once/
  },
  {
    bug: "a decision is applied twice",
    options: makeOptions("sum"),
    planted: { spec: appliedTwice },
    breaks: /agreement|sequential/
  },
  {
    bug: "a call that is decided twice executes twice",
    options: makeOptions("counter"),
    planted: { engine: reexecutesCalls },
    breaks: /sequential|state: at/
  },
  {
    bug: "a disk rollback goes undetected",
    options: makeOptions("counter"),
    planted: { engine: nothingHeard },
    breaks: /P4|P11/
  },
  {
    bug: "waiting messages are lost",
    options: CALM_MEET,
    planted: { spec: waitsForNothing },
    breaks: /totality/
  },
  {
    bug: "a member that has lost its state is not recognized as new",
    options: { ...RB, byzantine: 0, durable: false },
    planted: { engine: oneStore },
    breaks: /./
  }
]

describe("the simulator", () => {
  it.each(BUGS)("detects an injected bug: $bug", ({ bug, options = RB, planted, breaks }) => {
    findKnownSeed(`a failure if ${bug}`, SEEDS_MAX, (seed) => {
      const { failure = "" } = simulate({ ...options, decorate: planted, seed })
      // The same seed must pass without the bug.
      return breaks.test(failure) && simulate({ ...options, seed }).failure === undefined
    })
  })
})
