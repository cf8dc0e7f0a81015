/**
 * Measures the cost per message of the engine, the pure state machine that counts votes and runs
 * handlers, without codecs, connections or disks. A single node of a Byzantine group runs reliable
 * broadcasts, and its peers' messages are generated outside the timed section.
 */

import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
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
import { exitIfHelpRequested } from "../../tools/lib/options.ts"

const SELF = 1
const AT_MS = 1_000_000
/** The number of messages per turn, which is one batch of inputs from the event loop. */
const TURN_MESSAGES = 64
/** The number of open instances (unfinished broadcasts) over which memory usage is averaged. */
const INSTANCES = 8192

/** The number of broadcasts that run at the same time. */
const INFLIGHT = 64
const PAYLOAD_BYTES = 16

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

  constructor(nodes: number) {
    const members = Array.from({ length: nodes }, (_, i) => i + 1)
    this.system = makeQuorumSystem(members, "byzantine")
    this.peers = members.slice(1)
    this.sequences = members.map(() => 0)
    this.body = new Uint8Array(PAYLOAD_BYTES).fill(1)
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

/**
 * Runs blocks of concurrent broadcasts from request to reply, and times only the engine's steps.
 * @returns the nanoseconds per message
 * @throws if a broadcast has no reply, because the time would then not be that of whole broadcasts
 */
export const measureSteps = (group: Group, seconds: number): number => {
  const others = group.system.size - 1
  const endMs = performance.now() + seconds * 1000
  let [sent, messages, elapsedMs] = [0, 0, 0]
  do {
    const inputs = group.broadcasts(INFLIGHT, [
      [ECHO, others],
      [READY, others]
    ])
    const finished = group.finished((sent += 2 * INFLIGHT))
    const startMs = performance.now()
    const replies = stepAll(group.engine, inputs)
    stepAll(group.engine, finished)
    elapsedMs += performance.now() - startMs
    messages += inputs.length
    if (replies < INFLIGHT) throw new Error(`${INFLIGHT - replies} broadcasts had no reply`)
  } while (performance.now() < endMs)
  return Math.round((1e6 * elapsedMs) / messages)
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
const measureMemory = (nodes: number) => {
  const group = new Group(nodes)
  const authors = group.system.quorum.sizeMin - 2
  const before = measureHeapBytes()
  let instances = 0
  while (instances < INSTANCES) {
    stepAll(group.engine, group.broadcasts(LIMITS.windowCalls, [[ECHO, authors]]))
    instances += LIMITS.windowCalls
    group.openSession()
  }
  const bytes = measureHeapBytes() - before
  if (group.engine.status.size()["instances"] !== instances)
    throw new Error(`failed to measure memory: expected ${instances} open instances`)
  return { bytesPerInstance: Math.round(bytes / instances), votesPerInstance: authors + 1 }
}

const measureHeapBytes = (): number => {
  setFlagsFromString("--expose-gc")
  const collect = runInNewContext("gc") as () => void
  collect()
  return process.memoryUsage().heapUsed
}

if (import.meta.main) {
  exitIfHelpRequested(`Usage: npm run tool -- engine [NODES] [SECONDS]

Measure the engine's time per message and memory per open instance (default: 4 nodes, 5 seconds).
`)
  const [nodes = 4, seconds = 5] = process.argv.slice(2).map(Number)
  if (!(nodes >= 4 && seconds >= 0)) throw new RangeError("expected 4 or more nodes, and seconds")
  // The first run lets V8 optimize the code.
  const [, nsPerMessage] = [1, 2].map(() => measureSteps(new Group(nodes), seconds))
  console.log({ nsPerMessage, ...measureMemory(nodes) })
}
