/** Runs simulations that count each node's catch-up events and track the size of its sent log. */

import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import type { NodeId } from "../../src/base/NodeId.ts"
import type { Engine } from "../../src/server/engine/engine.ts"
import { getMessageBytes } from "../../src/server/engine/peers/sentLog.ts"
import {
  encodeCalls,
  type ReplicaDecorator,
  type ScriptContext,
  type SimulateOptions,
  type SimulationRun,
  simulate
} from "../../src/testing/internal.ts"
import type { SimReplica } from "../../src/testing/simulator/replica/simReplica.ts"
import { overrideEngine } from "./mutations.ts"

const calm = {
  byzantine: 0,
  faults: "none",
  crash: false,
  guarantees: { totality: true, quorums: true },
  behavior: { duplicates: 0, cancels: 0, shortDeadlines: 0, equivocates: false }
} as const
const text = "a".repeat(150)
export type Group = Omit<SimulateOptions, "seed" | "script">

export const BRACHA: Group = {
  ...calm,
  spec: Bracha.spec,
  nodes: 4,
  model: "byzantine",
  choices: encodeCalls(Bracha.spec, { broadcast: [{ text }] })
}
export const PAXOS: Group = {
  ...calm,
  spec: ReplicatedStore.spec,
  nodes: 3,
  model: "crash",
  choices: encodeCalls(ReplicatedStore.spec, { submit: [encodeCommand(put("k", text))] })
}

/** Limits under which a sent log is truncated after a few dozen messages. */
export const TINY_LIMITS = {
  bodyBytesMax: 8192,
  batchBytesMax: 16_384,
  batchBytesTarget: 1024,
  fragmentBytes: 4096,
  creditBytes: 32_768,
  linkQueueBytesMax: 131_072,
  peerInFlightBytesMax: 8192,
  sentLogBytesMax: 16_384,
  logSegmentBytes: 32_768,
  logBytesMax: 1_073_741_824
} as const

interface Seen {
  truncated: number
  lagging: number
  installed: number
  lost: number
  /** Whether the node was lagging at any point in the run. */
  wasLagging: boolean
}

export interface WatchedRun {
  readonly run: SimulationRun
  /** The event counts of each node. */
  readonly events: ReadonlyMap<NodeId, Seen>
  /** The peak size of each node's sent log in bytes, without the votes that accounts pay for. */
  readonly sentBytes: ReadonlyMap<NodeId, number>
}

/** Truncation keeps the votes of unfinished calls, which are charged to their clients instead. */
const getUnpaidBytes = ({ state }: Engine): number => {
  const open = state.sessions.all().flatMap((session) => session.open.values())
  const paid = open.flatMap((instance) => instance.sentMessages())
  return paid.reduce((bytes, vote) => bytes - getMessageBytes(vote), state.sent.bytes)
}

/** Runs an instrumented simulation. `injectBug` is applied to every node's engine. */
export const runWatched = (
  options: Group & { readonly seed: number },
  script: (parts: ScriptContext) => void,
  injectBug: (engine: Engine) => void = () => {}
): WatchedRun => {
  const events = new Map<NodeId, Seen>()
  const sentBytes = new Map<NodeId, number>()
  const engine: ReplicaDecorator["engine"] = (engine, node) => {
    injectBug(engine)
    const none: Seen = { truncated: 0, lagging: 0, installed: 0, lost: 0, wasLagging: false }
    const seen = events.get(node) ?? none
    events.set(node, seen)
    return overrideEngine(engine, {
      step: (input) => {
        const lost = engine.status.counters["lost"]
        const outputs = engine.step(input)
        if (engine.status.counters["lost"] !== lost) seen.lost++
        sentBytes.set(node, Math.max(getUnpaidBytes(engine), sentBytes.get(node) ?? 0))
        if (input.kind === "message" && input.message.kind === "lagging") seen.lagging++
        seen.wasLagging ||= engine.status.isLagging
        for (const output of outputs) {
          if (output.kind === "report" && output.type === "truncated") seen.truncated++
          if (output.kind !== "store") continue
          if (output.record.entries.some(({ kind }) => kind === "installed")) seen.installed++
        }
        return outputs
      }
    })
  }
  const run = simulate({ ...options, script, decorate: { engine } })
  return { run, events, sentBytes }
}

/** Partitions a node from all other nodes for the next `ms` milliseconds. */
export const isolate = ({ world, nodes }: ScriptContext, node: NodeId, ms: number): void => {
  for (const other of nodes) if (other.node !== node) world.network.cut(node, other.node, ms)
}

/** Returns the node's current state. A checkpoint may instead start from an offered snapshot. */
export const getSnapshot = ({ running }: SimReplica): Uint8Array =>
  [...running!.engine.state.machines.values()][0]!.snapshot().bytes

/** Returns the mean latency of the successful calls that began in [fromMs, toMs). */
export const meanLatencyMs = (
  { checkers }: SimulationRun,
  fromMs: number,
  toMs: number
): number => {
  const calls = checkers.calls.filter((c) => c.calledMs >= fromMs && c.calledMs < toMs)
  const answered = calls.filter((call) => call.result?.ok === true)
  return answered.reduce((sum, call) => sum + call.endedMs - call.calledMs, 0) / answered.length
}

/** An injected bug: the sent log grows without bound. */
export const neverTruncate = ({ state }: Engine): void => {
  state.sent.truncate = () => {}
}

/** An injected bug: peers are not notified when messages are truncated. */
export const truncateSilently = ({ state }: Engine): void => {
  const send = state.outbox.send.bind(state.outbox)
  state.outbox.send = (peer, message) => {
    if (message.kind !== "truncated" && message.kind !== "lagging") send(peer, message)
  }
}

/** An injected bug: messages are truncated before enough members have received them. */
export const truncateEarly = ({ state: { sent } }: Engine): void => {
  const truncate = sent.truncate.bind(sent)
  sent.truncate = (_, bytesMax, keep) => truncate(sent.last, bytesMax, keep)
}
