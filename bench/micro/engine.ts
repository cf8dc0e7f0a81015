/**
 * Measures the cost per message of the engine, the pure state machine that counts votes and runs
 * handlers, without codecs, connections or disks. A single node of a Byzantine group runs reliable
 * broadcasts, and its peers' messages are generated outside the timed section.
 */
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { LatencyHistogram } from "#internal/platform-node"
import { LIMITS } from "../../src/base/limits.ts"
import { makeQuorumSystem, type QuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import { Engine } from "../../src/server/engine/engine.ts"
import type { Input } from "../../src/server/engine/types/input.ts"
import type {
  AnyHandler,
  Codec,
  MethodSpec,
  ProtocolSpec
} from "../../src/server/engine/types/protocol.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import {
  getMethodId,
  type PeerMessage,
  type PhaseMessage,
  type Request
} from "../../src/wire/messages/message.ts"
import type { LocalBench, Measurement, Settings } from "../harness/types.ts"
import { readOwnUsage } from "../harness/usage.ts"

const NODES_MIN = 4
const SELF = 1
const AT_MS = 1_000_000
/** The number of messages per turn, which is one batch of inputs from the event loop. */
const TURN_MESSAGES = 64
/** The number of open instances (unfinished broadcasts) over which memory usage is averaged. */
const INSTANCES = 8192

export const engine: LocalBench = {
  kind: "local",
  description: "The engine without I/O: time per message and memory per open instance",
  transports: ["http2"],
  nodes: NODES_MIN,
  inflight: 64,
  payloadBytes: 16,
  run: (settings) => Promise.resolve(run(settings))
}

const SERVICE = "rb.v1.ReliableBroadcast"
const codec: Codec = {
  decode: (body) => ({ body }),
  encode: (message) => (message as { readonly body: Uint8Array }).body
}
const makeMethod = (
  name: string,
  handler: AnyHandler,
  forwards: ReadonlyArray<string>
): MethodSpec => ({
  name,
  fullName: `${SERVICE}/${name[0]!.toUpperCase()}${name.slice(1)}`,
  call: name === "broadcast" ? "multiparty" : "phase",
  input: codec,
  output: codec,
  forwards,
  replies: name === "broadcast" ? [] : ["broadcast"],
  handler
})
/** @source Bracha, Asynchronous Byzantine agreement protocols, 1987 */
const untypedBracha: ProtocolSpec = {
  name: SERVICE,
  methods: [
    makeMethod("broadcast", ({ message, forward }) => forward.echo(message), ["echo"]),
    makeMethod("echo", { agreed: ({ votes, forward }) => forward.ready(votes.value) }, ["ready"]),
    makeMethod(
      "ready",
      {
        agreed: {
          oneCorrect: ({ votes, forward }) => forward.ready(votes.value),
          quorum: ({ votes, reply }) => reply(votes.value)
        }
      },
      ["ready"]
    )
  ]
}
const [BROADCAST, ECHO, READY] = untypedBracha.methods.map((m) => getMethodId(m.fullName)) as [
  number,
  number,
  number
]

/** One real engine, and a generator for the messages that its peers would send. */
export class Group {
  readonly engine: Engine
  readonly system: QuorumSystem
  private readonly body: Uint8Array
  private readonly peers: ReadonlyArray<number>
  private readonly sequences: Array<number>
  private session = ""
  private sessions = 0
  private index = 0

  constructor({ nodes, payloadBytes }: Pick<Settings, "nodes" | "payloadBytes">) {
    const members = Array.from({ length: Math.max(nodes, NODES_MIN) }, (_, i) => i + 1)
    this.system = makeQuorumSystem(members, "byzantine")
    this.peers = members.slice(1)
    this.sequences = members.map(() => 0)
    this.body = new Uint8Array(payloadBytes).fill(1)
    this.engine = new Engine({
      self: SELF,
      system: this.system,
      protocols: [untypedBracha],
      limits: LIMITS,
      isEffect: () => false
    })
    this.engine.step({ kind: "started", atMs: AT_MS, expiryWatermarkMs: 0 })
    for (const peer of this.peers) {
      this.engine.step({ kind: "peerUp", atMs: AT_MS, peer, storeId: `${peer}` })
      this.engine.step(this.from(peer, { kind: "retransmit", sequence: 0 }))
    }
    this.openSession()
  }

  openSession(): void {
    this.session = makeSessionKey(AT_MS, new Uint8Array(16).fill(++this.sessions))
    this.index = 0
  }

  /** Generates the requests of `count` concurrent broadcasts, followed by each phase's votes. */
  broadcasts(count: number, phases: ReadonlyArray<readonly [id: number, authors: number]>) {
    const first = this.index + 1
    this.index += count
    const indexes = Array.from({ length: count }, (_, i) => first + i)
    const requests = indexes.map((index) => this.request(index, first))
    const votes = phases.flatMap(([id, authors]) =>
      this.peers
        .slice(0, authors)
        .flatMap((peer) =>
          indexes.map((index) => this.from(peer, this.vote(peer, id, index, first)))
        )
    )
    return [...requests, ...votes]
  }

  /**
   * Generates each peer's report that it no longer needs this node's messages up to `sequence`,
   * which lets the engine discard them.
   */
  finished(sequence: number): ReadonlyArray<Input> {
    return this.peers.map((peer) =>
      this.from(peer, { kind: "progress", received: sequence, finished: sequence })
    )
  }

  private from(from: number, message: PeerMessage): Input {
    return { kind: "message", atMs: AT_MS, from, message }
  }
  private request(index: number, ackedBelow: number): Input {
    const request: Request = {
      kind: "request",
      session: this.session,
      index,
      ackedBelow,
      method: BROADCAST,
      deadlineMs: 5000,
      body: this.body.slice()
    }
    return { kind: "request", atMs: AT_MS, route: 1, request }
  }
  private vote(peer: number, id: number, index: number, ackedBelow: number): PhaseMessage {
    const sequence = ++this.sequences[peer - 1]!
    const { session: lane, body } = this
    const message = { kind: "phase", sequence, lane, index, round: 0, ackedBelow } as const
    return { ...message, method: id, body: body.slice() }
  }
}

const run = (settings: Settings): Measurement => {
  if (settings.nodes < NODES_MIN) {
    throw new Error(
      `invalid --nodes "${settings.nodes}" for engine: expected at least ` +
        `${NODES_MIN} to tolerate one Byzantine node`
    )
  }
  const { inflight } = settings
  if (inflight > LIMITS.windowCalls) {
    throw new Error(
      `invalid --inflight "${inflight}" for engine: expected at most ` +
        `${LIMITS.windowCalls}, the session window`
    )
  }
  const steps = new StepLoop(new Group(settings), inflight)
  steps.runFor(settings.warmupSeconds)
  steps.forget()
  steps.runFor(settings.seconds)
  const measured = steps.measured()
  return { ...measured, extraMetrics: { ...measured.extraMetrics, ...measureMemory(settings) } }
}

/** Runs blocks of concurrent broadcasts, and accumulates their measurements. */
export class StepLoop {
  private readonly group: Group
  private readonly inflight: number
  private durations = new LatencyHistogram()
  private messages = 0
  private instances = 0
  private sent = 0
  private missingReplies = 0
  private elapsedNs = 0
  private cpuUs = 0

  constructor(group: Group, inflight: number) {
    this.group = group
    this.inflight = inflight
  }

  runFor(seconds: number): void {
    const endMs = performance.now() + seconds * 1000
    do this.runBatch()
    while (performance.now() < endMs)
  }

  forget(): void {
    this.durations = new LatencyHistogram()
    this.messages = this.instances = this.missingReplies = this.elapsedNs = this.cpuUs = 0
  }

  measured(): Measurement {
    const { messages, instances, durations, elapsedNs, cpuUs, missingReplies } = this
    return {
      operations: messages,
      errors: missingReplies,
      elapsedUs: elapsedNs / 1000,
      ...durations.latencies(),
      cpuUs: { client: 0, nodes: cpuUs },
      rssBytes: readOwnUsage().rssBytes,
      extraMetrics: { nsPerMessage: Math.round(elapsedNs / messages), instances }
    }
  }

  /** Runs `inflight` broadcasts from request to reply, timing only the engine's steps. */
  private runBatch(): void {
    const { group, inflight } = this
    const others = group.system.size - 1
    const inputs = group.broadcasts(inflight, [
      [ECHO, others],
      [READY, others]
    ])
    const finished = group.finished((this.sent += 2 * inflight))
    const cpu = readOwnUsage().cpuUs
    const startMs = performance.now()
    const replies = stepAll(group.engine, inputs)
    stepAll(group.engine, finished)
    const ns = (performance.now() - startMs) * 1e6
    this.cpuUs += readOwnUsage().cpuUs - cpu
    this.elapsedNs += ns
    this.messages += inputs.length
    this.instances += inflight
    this.missingReplies += inflight - replies
    this.durations.add(ns / inputs.length)
  }
}

/** Feeds `inputs` to the engine, `TURN_MESSAGES` per turn, and returns the number of replies. */
const stepAll = (stepped: Engine, inputs: ReadonlyArray<Input>): number => {
  let replies = 0
  let turn = 0
  for (const input of inputs) {
    for (const output of stepped.step(input)) if (output.kind === "reply") replies++
    if (++turn % TURN_MESSAGES === 0) stepped.step({ kind: "turnEnd", atMs: AT_MS })
  }
  stepped.step({ kind: "turnEnd", atMs: AT_MS })
  return replies
}

/** Measures the heap usage per instance. Each instance stays open, one echo short of a quorum. */
const measureMemory = (settings: Settings): { readonly [name: string]: number } => {
  const group = new Group(settings)
  const authors = group.system.quorum.sizeMin - 2
  const before = measureHeapBytes()
  let instances = 0
  while (instances < INSTANCES) {
    stepAll(group.engine, group.broadcasts(LIMITS.windowCalls, [[ECHO, authors]]))
    instances += LIMITS.windowCalls
    group.openSession()
  }
  const bytes = measureHeapBytes() - before
  if (group.engine.size()["instances"] !== instances)
    throw new Error(`failed to measure memory: expected ${instances} open instances`)
  return { bytesPerInstance: Math.round(bytes / instances), votesPerInstance: authors + 1 }
}

const measureHeapBytes = (): number => {
  setFlagsFromString("--expose-gc")
  const collect = runInNewContext("gc") as () => void
  collect()
  return process.memoryUsage().heapUsed
}
