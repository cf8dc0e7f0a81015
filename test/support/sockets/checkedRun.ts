/**
 * Applies the simulator's checkers to a `SocketGroup`. Nodes and clients connect through
 * proxies, which inject faults that are derived from a seed.
 */

import type { NodeId } from "../../../src/base/NodeId.ts"
import { Prng } from "../../../src/base/prng.ts"
import { runToEnd } from "../../../src/base/runToEnd.ts"
import type { Protocol } from "../../../src/protocol/protocol.ts"
import type { FaultModel } from "../../../src/quorum/FaultModel.ts"
import { matching } from "../../../src/quorum/Policy.ts"
import type { GroupClient } from "../../../src/runtime/client/groupClient.ts"
import type { Input } from "../../../src/server/engine/types/input.ts"
import type { MethodSpec, ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { ReplicaObservers } from "../../../src/server/observers.ts"
import { RecentBodies } from "../../../src/server/wal/recentBodies.ts"
import { toCallKey } from "../../../src/testing/invariants/callKey.ts"
import type { Guarantees } from "../../../src/testing/invariants/checkerContext.ts"
import { Checkers } from "../../../src/testing/invariants/checkers.ts"
import { decodeParts, WalChecker } from "../../../src/testing/invariants/checkWal.ts"
import type { CallChoice, SimCall } from "../../../src/testing/invariants/simCall.ts"
import { formatReason } from "../../../src/testing/linearizability/propertyViolation.ts"
import type { SecurityLevel } from "../../../src/wire/linkHello.ts"
import { isSession } from "../../../src/wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage } from "../../../src/wire/messages/message.ts"
import type { ConnectionFaults } from "../../../tools/lib/faultProxy.ts"
import { type NetworkKind, SocketGroup } from "./socketGroup.ts"
import { SHORT_TIMEOUTS } from "./testNetwork.ts"

export interface CheckedRunOptions {
  readonly network: NetworkKind
  /** Defaults to plaintext. */
  readonly security?: SecurityLevel
  readonly protocol: Protocol<any, any>
  readonly nodes: number
  readonly model: FaultModel
  readonly guarantees: Guarantees
  /** The clients' requests. Their bodies must be distinct, because they identify the calls. */
  readonly choices: ReadonlyArray<CallChoice>
  /** Nodes whose connections flip bits. They count as Byzantine. */
  readonly garbled?: ReadonlyArray<NodeId>
  readonly faults: SocketFaults
  readonly seed: number
}

/** The faults to inject while calls are in flight. */
export interface SocketFaults {
  /** Chooses the faults of each new connection. */
  readonly draw?: (
    random: Prng,
    nodes: { readonly from: string; readonly to: string }
  ) => ConnectionFaults
  /** The mean time between faults that hit all connections of one pair. */
  readonly disturbMs?: number
  /** The mean time between two crashes of nodes. */
  readonly killMs?: number
  /** A node whose connections are all paused until every call has ended. */
  readonly stuck?: NodeId
  /** The number of calls per 1,000 that the client cancels. */
  readonly cancels?: number
  /** Wraps the protocol of one node, so that its handlers throw. */
  readonly throws?: {
    readonly node: NodeId
    readonly wrapProtocol: (spec: ProtocolSpec) => ProtocolSpec
  }
}

/** Counters that show whether a run exercised a guarantee. */
export interface Coverage {
  readonly answered: number
  readonly canceled: number
  /** The number of connections through each proxy after the first, summed over all proxies. */
  readonly reconnects: number
  readonly boots: number
  readonly records: number
  /** The number of times that a node's table sizes were compared with their limits. */
  readonly sizeChecks: number
  /** Votes that arrived before their call. */
  readonly early: number
  /** Messages that nodes dropped, by reason. */
  readonly dropped: { readonly [reason: string]: number }
  /** Connections that a node closed or rejected because of invalid data. */
  readonly refused: number
  /** Rewinds, in which a sender resumes from the first message that its peer lacks. */
  readonly rewinds: number
}

export interface CheckedRun {
  readonly failure: string | undefined
  readonly seen: Coverage
}

const CLIENTS = 3
const OPEN_MAX = 6
const CHECK_MS = 50
const QUIET_MS = 200
/** The call deadline, which outlasts all of a run's faults combined. */
const CALL_MS = 300_000
const QUIET_MS_MAX = 300_000
const SYNC_MS_MAX = 4
const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

export const runCheckedGroup = async (options: CheckedRunOptions): Promise<CheckedRun> => {
  const run = new Run(options)
  try {
    await run.run()
  } finally {
    await run.close()
  }
  const { violation } = run.checkers
  return { failure: violation && formatReason(violation), seen: run.seen() }
}

class Run {
  readonly checkers: Checkers
  private readonly options: CheckedRunOptions
  private readonly random: Prng
  private readonly startMs = performance.now()
  private readonly byBody = new Map<string, SimCall>()
  private readonly walCheckers = new Map<NodeId, WalChecker>()
  private group!: SocketGroup
  private calm = false
  private readonly tally = {
    canceled: 0,
    boots: 0,
    sizeChecks: 0,
    refused: 0,
    rewinds: 0,
    early: 0
  }
  private readonly dropped: { [reason: string]: number } = {}

  constructor(options: CheckedRunOptions) {
    const {
      protocol: { spec },
      nodes,
      model,
      guarantees,
      garbled = []
    } = options
    this.options = options
    this.random = new Prng(options.seed)
    const ids = Array.from({ length: nodes }, (_, i) => i + 1)
    const correct = ids.filter((id) => !garbled.includes(id))
    const nowMs = (): number => Math.round(performance.now() - this.startMs)
    const group = { members: nodes, model, correct, durable: true }
    this.checkers = new Checkers({ spec, guarantees, nowMs, ...group })
  }

  async run(): Promise<void> {
    const { options, checkers } = this
    const { network, nodes: size, model: faults, security = "plaintext", seed } = options
    this.group = await SocketGroup.make({
      network,
      size,
      faults,
      security,
      keys: security !== "plaintext",
      clients: "any",
      durable: true,
      proxySeed: seed,
      limits: SHORT_TIMEOUTS,
      autoClose: false
    })
    for (const id of this.group.ids) await this.boot(id)
    const checking = setInterval(() => this.checkSizes(), CHECK_MS)
    try {
      await this.work()
      await this.settle()
    } finally {
      clearInterval(checking)
    }
    runToEnd(checkers.conclude())
  }

  async close(): Promise<void> {
    for (const id of this.group.running.keys()) this.count(id)
    await this.group.close()
  }

  seen(): Coverage {
    const { tally, checkers, dropped } = this
    const { proxies } = this.group.network
    let reconnects = 0
    for (const { accepted } of proxies.values()) reconnects += Math.max(0, accepted - 1)
    const { records, completedCalls } = checkers
    return { ...tally, answered: completedCalls, records, dropped, reconnects }
  }

  private getWalChecker(id: NodeId): WalChecker {
    const known = this.walCheckers.get(id)
    if (known !== undefined) return known
    const repeats = new RecentBodies()
    const checker = new WalChecker({
      onDurable: (parts) => this.checkers.onDurable(id, decodeParts(parts, repeats)),
      onCheckpoint: () => {},
      onViolation: (what) =>
        this.checkers.fail({ property: "internal", detail: `the log of node ${id}: ${what}` })
    })
    this.walCheckers.set(id, checker)
    return checker
  }

  private async boot(id: NodeId): Promise<void> {
    this.tally.boots++
    this.checkers.onStart(id)
    const { checkers, options } = this
    const { throws } = options.faults
    const known = new Set<string>()
    await this.group.start(id, options.protocol, {
      syncDisk: (done) => void setTimeout(done, this.random.below(SYNC_MS_MAX)),
      decorateCore: (core) => ({
        ...core,
        protocols: core.protocols.map((spec) =>
          checkers.wrap(id === throws?.node ? throws.wrapProtocol(spec) : spec, id)
        ),
        wal: this.getWalChecker(id).wrap(core.wal!),
        observers: new Checking(checkers, id, (input) => this.onInput(input, known))
      }),
      onHalt: ({ message }) => {
        if (checkers.isCorrect(id)) checkers.fail({ property: "internal", detail: message })
      }
    })
  }

  private async kill(id: NodeId): Promise<void> {
    this.count(id)
    await this.group.kill(id)
  }

  /** Adds a running node's counters to the run's totals. */
  private count(id: NodeId): void {
    const runtime = this.group.running.get(id)?.runtime
    if (runtime === undefined) return
    for (const [reason, count] of Object.entries(runtime.node.engine.status.counters)) {
      this.dropped[reason] = (this.dropped[reason] ?? 0) + count
    }
    const { linksRejected, linksDropped, protocolErrors } = runtime.counters
    this.tally.refused += linksRejected + linksDropped + protocolErrors
  }

  private checkSizes(): void {
    for (const [id, { runtime }] of this.group.running) {
      this.tally.sizeChecks++
      this.checkers.checkSizes(id, runtime.node.engine.status.size(), this.group.network.limits)
    }
  }

  /** @param known The calls that the node has received since it last started. */
  private onInput(input: Input, known: Set<string>): void {
    if (input.kind === "message") {
      const { message } = input
      if (message.kind === "rewind") this.tally.rewinds++
      if (message.kind !== "phase" || !isSession(message.lane)) return
      if (!known.has(toCallKey(message.lane, message.index))) this.tally.early++
    } else if (input.kind === "request") {
      const { session, index, body } = input.request
      known.add(toCallKey(session, index))
      const call = this.byBody.get(Buffer.from(body).toString("hex"))
      if (call === undefined)
        this.checkers.fail({
          property: "internal",
          detail: "a node got a request that no client made"
        })
      else this.checkers.onCallSent(call, toCallKey(session, index))
    }
  }

  /** Makes all calls, and injects faults until every call has ended. */
  private async work(): Promise<void> {
    const { draw, stuck, disturbMs, killMs } = this.options.faults
    for (const [name, proxy] of this.group.network.proxies) {
      const [from, to] = name.split(">") as [string, string]
      if (draw !== undefined) proxy.draw = (random) => draw(random, { from, to })
    }
    if (draw !== undefined) for (const proxy of this.group.network.proxies.values()) proxy.cut()
    const around = stuck === undefined ? [] : this.group.network.around(stuck, true)
    for (const proxy of around) proxy.pause()
    const choices = [...this.options.choices]
    const clients = Array.from({ length: CLIENTS }, (_, i) => this.client(i, choices))
    const working = Promise.all(clients).then(() => (this.calm = true))
    await Promise.all([
      working,
      ...(disturbMs === undefined ? [] : [this.disturbing(disturbMs)]),
      ...(killMs === undefined ? [] : [this.killing(killMs)])
    ])
    for (const proxy of this.group.network.proxies.values()) {
      proxy.draw = () => ({})
      proxy.resume()
      // Cut the connections too, because half-open ones would otherwise go undetected.
      proxy.cut()
    }
  }

  private async disturbing(everyMs: number): Promise<void> {
    const proxies = [...this.group.network.proxies.values()]
    while (!this.calm) {
      await pause(this.random.below(2 * everyMs))
      const proxy = this.random.pick(proxies)
      const faultKind = this.random.below(4)
      if (faultKind < 2) proxy.cut(faultKind === 0 ? "reset" : "end")
      else if (faultKind === 2) proxy.pause()
      else proxy.swallow(...(this.random.chance(500) ? (["up"] as const) : []))
      if (faultKind >= 2) {
        const heal = (): void => {
          proxy.resume()
          proxy.cut()
        }
        setTimeout(heal, 2 * everyMs)
      }
    }
  }

  private async killing(everyMs: number): Promise<void> {
    while (!this.calm) {
      await pause(everyMs / 2 + this.random.below(everyMs))
      const id = this.random.pick(this.group.ids)
      await this.kill(id)
      await pause(this.random.below(everyMs))
      await this.boot(id)
    }
  }

  /** Runs one client, which makes concurrent calls until `choices` is empty. */
  private async client(number: number, choices: Array<CallChoice>): Promise<void> {
    const client = this.group.makeGroupClient()
    const worker = async (): Promise<void> => {
      for (let it = choices.shift(); it !== undefined; it = choices.shift()) {
        await this.call(client, number, it)
      }
    }
    await Promise.all(Array.from({ length: OPEN_MAX }, worker))
    const { sessions: _, ...left } = client.core.size()
    const kept = Object.entries(left).filter(([, count]) => count !== 0)
    if (kept.length > 0)
      this.checkers.fail({
        property: "internal",
        detail: `P10: client ${number} kept ${kept.join(" ")}`
      })
  }

  private call(client: GroupClient, number: number, { method, body }: CallChoice): Promise<void> {
    const { cancels = 0 } = this.options.faults
    const canceled = this.random.chance(cancels)
    const call: SimCall = {
      number: this.checkers.calls.length + 1,
      client: number,
      method,
      consistent: true,
      key: undefined,
      mustComplete: !canceled,
      result: undefined,
      calledMs: Math.round(performance.now() - this.startMs),
      endedMs: 0
    }
    this.checkers.calls.push(call)
    this.byBody.set(Buffer.from(body).toString("hex"), call)
    return new Promise((resolve) => {
      const cancel = client.start<Uint8Array, Uint8Array>({
        ...makeSpec(method),
        name: method.fullName,
        body: () => body,
        targets: client.system.members,
        timeoutMs: CALL_MS,
        done: (result) => {
          this.checkers.onCallEnded(call, result)
          resolve()
        }
      })
      if (!canceled) return
      const interrupt = (): void => {
        if (call.result !== undefined) return
        this.tally.canceled++
        cancel()
        resolve()
      }
      // Cancel half of these calls immediately, because on a busy machine replies outrun timers.
      if (this.random.chance(500)) setImmediate(interrupt)
      else setTimeout(interrupt, this.random.below(20))
    })
  }

  /** After the faults stop, waits until the liveness checks pass and the group is quiescent. */
  private async settle(): Promise<void> {
    const untilMs = performance.now() + QUIET_MS_MAX
    let quietMs = performance.now()
    let records = -1
    while (performance.now() < untilMs && this.checkers.violation === undefined) {
      const busy = this.checkers.checkLiveness() !== undefined
      const moved = !this.checkers.hasTimers && this.checkers.records !== records
      if (busy || moved) quietMs = performance.now()
      records = this.checkers.records
      if (performance.now() - quietMs > QUIET_MS) return
      await pause(CHECK_MS)
    }
  }
}

const makeSpec = ({ call, fullName }: MethodSpec) => ({
  method: getMethodId(fullName),
  call,
  decode: (body: Uint8Array) => body,
  policy: matching((body: Uint8Array) => body)
})

/** Passes the events of a running node to the checkers. */
class Checking extends ReplicaObservers {
  private readonly checkers: Checkers
  private readonly id: NodeId
  private readonly onInput: (input: Input) => void

  constructor(checkers: Checkers, id: NodeId, onInput: (input: Input) => void) {
    super({})
    this.checkers = checkers
    this.id = id
    this.onInput = onInput
  }

  override beforeStep(input: Input): void {
    this.onInput(input)
    if (input.kind === "peerUp") this.checkers.order.onLinkUp(this.id, input.peer)
    if (input.kind !== "message") return
    if (input.message.kind === "phase") this.compare(input.from, input.message)
    this.checkers.onReceived(this.id, input.from, input.message)
  }

  /** Messages between correct nodes must arrive unchanged. */
  private compare(from: NodeId, message: PhaseMessage): void {
    const { checkers } = this
    const sent = checkers.messages.getSent(from)?.[message.sequence - 1]
    if (sent === undefined || ![from, this.id].every((id) => checkers.isCorrect(id))) return
    const { lane, index, method, round } = sent
    const same = message.lane === lane && message.index === index && message.method === method
    if (same && message.round === round && Buffer.compare(message.body, sent.body) === 0) return
    this.checkers.fail({
      property: "internal",
      detail: `P2: message ${message.sequence} of node ${from} arrived changed at node ${this.id}`
    })
  }

  override onSend(...[to, message]: Parameters<ReplicaObservers["onSend"]>) {
    this.checkers.onSent(this.id, message)
    return super.onSend(to, message)
  }

  override onReply(...[, reply]: Parameters<ReplicaObservers["onReply"]>): void {
    this.checkers.onReplied(this.id, reply)
  }
}
