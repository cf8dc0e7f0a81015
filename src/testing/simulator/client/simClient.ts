/**
 * A simulated client process. It runs the production client code over the simulated network, and
 * reports every call to the checkers and the history. A {@link Workload} decides which calls to
 * make.
 *
 * The client has one `CallTable`, which sends and retries calls, for each epoch that it is
 * connected to.
 */

import type { Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import { tookEffect } from "../../../client/callOutcome.ts"
import { CallTable } from "../../../client/callTable.ts"
import type { CallObserver, CallResult, CallSpec, PeerStatus } from "../../../client/callTypes.ts"
import { adaptToEpoch, ClientEpochs } from "../../../client/clientEpochs.ts"
import type { ClientKey } from "../../../client/clientKey.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { Vote } from "../../../quorum/Vote.ts"
import { type MethodSpec, tryDecode } from "../../../server/engine/types/protocol.ts"
import type { ClientEventRecorder } from "../../../telemetry/eventRecorders.ts"
import { encodeMessage } from "../../../wire/envelope.ts"
import type { EpochPlan } from "../../../wire/messages/epochState.ts"
import { makeSessionKey } from "../../../wire/messages/laneKey.ts"
import type { ClientMessage } from "../../../wire/messages/message.ts"
import { formatCode } from "../../../wire/status.ts"
import type { History } from "../../History.ts"
import { toCallKey } from "../../invariants/callKey.ts"
import { withRoundCheck } from "../../invariants/checkTentative.ts"
import type { SimCall } from "../../invariants/simCall.ts"
import type { Outcome } from "../../linearizability/operation.ts"
import { type Endpoint, makeClientChannels } from "../network/endpoints.ts"
import { SimKeys } from "../network/simKeys.ts"
import { parsePlan } from "../network/simPlans.ts"
import { START_MS } from "../network/world.ts"
import type { SimEpoch } from "../replica/simEpoch.ts"
import { observeClient } from "../replica/simEvents.ts"
import type { SimProofs } from "../replica/simProofs.ts"

/** The source of a client's calls. */
export interface Workload {
  readonly start: (delayMs: number) => void
  /** True once the workload will start no more calls and is not waiting for any results. */
  readonly done: boolean
  /** Stops the workload gracefully. A workload without this method is killed instead. */
  readonly interrupt?: () => void
}

export interface SimClientOptions {
  readonly endpoint: Endpoint
  /** All epochs of the run, in order. */
  readonly epochs: ReadonlyArray<SimEpoch>
  /** The epoch to which the client connects first. Defaults to the run's first epoch. */
  readonly firstEpoch?: EpochPlan
  /** For a node's own client, returns the newest epoch that the node knows. */
  readonly getKnownEpoch?: () => number | undefined
  readonly limits: Limits
  readonly random: Prng
  /** The run's signing keys, or `undefined` if no method is signed. */
  readonly signs: SimProofs | undefined
  readonly skewMs: number
  /** Whether the client trusts too many faulty nodes to have any guarantees. See trust.ts. */
  readonly trustsFaulty: boolean
  /** Whether liveness is guaranteed for the client's calls. */
  readonly mustProgress: boolean
  /** The probability, per mille, that a message is duplicated up to 2 s later. */
  readonly duplicates: number
  /** Returns the next call number. All clients share one sequence, which starts at 1. */
  readonly nextNumber: () => number
  /** Records every call, unless the client equivocates or trusts Byzantine nodes. */
  readonly history: History
  readonly makeWorkload: (client: SimClient) => Workload
}

/** What the checkers may assume about a call. */
export interface CallExpectations {
  readonly method: MethodSpec
  /** See {@link SimCall}. */
  readonly consistent: boolean
  readonly mustComplete: boolean
}

export class SimClient {
  readonly endpoint: Endpoint
  private readonly options: SimClientOptions
  /** The signing keys, by epoch. They share one key pair, but each signs for a single epoch. */
  private readonly keys = new Map<number, ClientKey>()
  private readonly clientEpochs: ClientEpochs
  private readonly tables = new Map<number, CallTable>()
  /** Maps request buffers to their calls. This relies on the call table never copying a buffer. */
  private readonly byBody = new WeakMap<Uint8Array, SimCall>()
  private readonly events: ClientEventRecorder | undefined
  private readonly work: Workload
  private isDead = false
  /** Passes the next call's number to `observeCalls`, because the call table does not know it. */
  private starting = 0

  constructor(options: SimClientOptions) {
    this.options = options
    const { endpoint, epochs } = options
    this.endpoint = endpoint
    this.work = options.makeWorkload(this)
    this.events = observeClient(epochs[0]!.world, endpoint)
    this.clientEpochs = new ClientEpochs(options.firstEpoch ?? epochs[0]!.plan, {
      clock: { nowMs: () => this.nowMs() },
      verify: new SimKeys().verifySync,
      parsePlan: (config) => parsePlan(epochs, config),
      open: ({ number }) => ({
        core: this.makeTable(epochs[number - 1]!),
        close: () => {
          this.tables.delete(number)
          epochs[number - 1]!.world.network.detach(endpoint)
        }
      })
    })
  }

  /** True once the client has finished its workload or has been killed. */
  get done(): boolean {
    return this.isDead || this.work.done
  }
  get dead(): boolean {
    return this.isDead
  }
  get limits(): Limits {
    return this.options.limits
  }
  /** The epochs in which the client has calls or links. */
  get epochs(): ReadonlyArray<number> {
    return this.isDead ? [] : this.clientEpochs.numbers
  }
  /** The quorum system of the newest epoch that the client knows about. */
  get system(): QuorumSystem {
    const { epochs, getKnownEpoch } = this.options
    if (!this.isDead) this.clientEpochs.moveTo(epochs[(getKnownEpoch?.() ?? 1) - 1]!.plan)
    return this.clientEpochs.newest.system
  }
  /** See `CallPort.nodes`. */
  nodes(): ReadonlyArray<PeerStatus> {
    return this.tables.get(this.clientEpochs.newest.number)!.nodes()
  }
  /** True if any call is pending. A pending call keeps the client connected to its epoch. */
  get hasPendingCalls(): boolean {
    return [...this.tables.values()].some((table) => table.size()["calls"]! > 0)
  }
  private nowMs(): number {
    return START_MS + this.options.skewMs + this.options.epochs[0]!.world.time.nowMs
  }

  start(delayMs: number): void {
    const { limits, epochs } = this.options
    const { time } = epochs[0]!.world
    this.work.start(delayMs)
    const tick = (): void => {
      if (this.isDead) return
      this.clientEpochs.tick()
      time.after(limits.tickMs, tick)
    }
    if (epochs.length > 1) time.after(limits.tickMs, tick)
  }

  /** Interrupts the client's program, which may still clean up. */
  interrupt(): void {
    if (this.isDead) return
    if (this.work.interrupt === undefined) this.kill()
    else this.work.interrupt()
  }

  /** Kills the client's process, which exempts its calls from the liveness checks. */
  kill(): void {
    if (this.isDead) return
    this.isDead = true
    for (const [number, table] of this.tables) {
      const { world, checkers } = this.options.epochs[number - 1]!
      world.record("client crashed", this.endpoint, number)
      for (const call of checkers.calls)
        if (call.client === this.endpoint) call.mustComplete = false
      world.network.detach(this.endpoint)
      table.close()
    }
  }

  /** Handles a node's refusal to connect in an epoch that has ended. */
  onEpochRejected(epoch: number, node: NodeId, chain: Uint8Array): void {
    this.clientEpochs.onGoodbye(epoch, node, { code: "epoch_gone", chain })
  }

  /**
   * Makes a call. Returns a function that cancels it.
   * @param system the membership from which `spec` has chosen its targets
   */
  call<R, A>(spec: CallSpec<R, A>, requested: CallExpectations, system = this.system): () => void {
    const { epochs, nextNumber, trustsFaulty, mustProgress } = this.options
    const expectations: CallExpectations = {
      ...requested,
      consistent: requested.consistent && !trustsFaulty,
      mustComplete: requested.mustComplete && mustProgress
    }
    const number = nextNumber()
    const { method, consistent } = expectations
    const body = spec.targets.map((node) => spec.body(node)).find((one) => one !== undefined)
    const end = consistent
      ? this.options.history.recorder(this.endpoint)(method.name, body && method.input.decode(body))
      : () => {}
    const isRepeatable = consistent && method.call === "multiparty" && body !== undefined
    const { policy, decode } = spec
    let call: SimCall | undefined
    // This callback runs again if the call moves to a later epoch, whose checkers track it as a
    // separate call.
    const cancel = this.clientEpochs.start<R, A>((plan) => {
      const epoch = epochs[plan.number - 1]!
      const { world, checkers } = epoch
      const moved = adaptToEpoch(spec, system, plan)
      if (call !== undefined) call.mustComplete = false
      if (moved === undefined) return undefined
      const epochCall: SimCall = {
        ...expectations,
        number,
        client: this.endpoint,
        choice: isRepeatable ? { method, body, policy, decode } : undefined,
        key: undefined,
        result: undefined,
        calledMs: world.time.nowMs,
        endedMs: 0
      }
      call = epochCall
      this.starting = number
      checkers.calls.push(epochCall)
      world.record("call", this.endpoint, number)
      return {
        ...moved,
        policy: withRoundCheck(moved.policy, (it) => checkers.fail({ ...it, call: number })),
        body: (node) => {
          const body = moved.body(node)
          if (body !== undefined) this.byBody.set(body, epochCall)
          return body
        },
        done: (result) => {
          // A killed client must not observe any results.
          if (this.isDead) return
          this.recordEnd(epoch, epochCall, result)
          // An inconsistent call is left out of the history. Its result may have come from
          // Byzantine nodes, in which case `toOutcome` might fail to decode it.
          if (expectations.consistent) end(toOutcome(expectations.method, result))
          moved.done(result)
        }
      }
    })
    return () => {
      end({ kind: "unknown", error: "interrupted" })
      cancel()
    }
  }

  private recordEnd(
    { world, checkers }: SimEpoch,
    call: SimCall,
    result: CallResult<unknown>
  ): void {
    world.record(result.ok ? "answered" : result.code, this.endpoint, call.number)
    checkers.onCallEnded(call, result)
  }

  private makeTable(epoch: SimEpoch): CallTable {
    const { limits, random, signs } = this.options
    const { plan, world } = epoch
    const key = signs?.makeClientKey(`client ${this.endpoint}`, random, plan.number)
    if (key !== undefined) this.keys.set(plan.number, key)
    const table: CallTable = new CallTable({
      system: plan.system,
      durable: epoch.durable,
      limits,
      ports: {
        clock: { nowMs: () => this.nowMs() },
        sessionKey: (openedMs) =>
          key?.createSession(openedMs) ?? makeSessionKey(openedMs, random.bytes(16)),
        send: (node, message) => this.send(epoch, node, message),
        random: (below) => random.below(below),
        watch: this.events && this.observeCalls(this.events),
        wake: (atMs) =>
          world.time.after(Math.max(0, atMs - this.nowMs()), () => {
            if (!this.isDead && this.tables.has(plan.number)) table.tick()
          })
      }
    })
    this.tables.set(plan.number, table)
    const channels = makeClientChannels(this.endpoint, {
      opened: (node, peerHello) => {
        this.events?.link("up", node)
        table.linkUp(node, peerHello)
      },
      closed: (node) => {
        this.events?.link("down", node)
        table.linkDown(node, "the connection was lost")
      },
      receive: (node, reply) => {
        this.events?.received(node, reply)
        this.clientEpochs.onReply(plan.number, node, reply)
      }
    })
    world.network.attach(this.endpoint, channels)
    return table
  }

  /** Records each call under its number in the run, which the failure report also uses. */
  private observeCalls(events: ClientEventRecorder): CallObserver {
    return {
      started: (_, spec) => {
        events.started(this.starting, spec)
        return this.starting
      },
      ended: (_, spec, number, code) => events.ended(number, spec, 0, code)
    }
  }

  private send({ plan, world, checkers }: SimEpoch, node: NodeId, message: ClientMessage): boolean {
    const { duplicates, random, signs } = this.options
    const call = message.kind === "request" ? this.byBody.get(message.body) : undefined
    if (message.kind === "request") {
      const detail = "the call table sent a request that belongs to no call"
      if (call === undefined) checkers.fail({ property: "internal", detail })
      else checkers.onCallSent(call, toCallKey(message.session, message.index))
    }
    const key = this.keys.get(plan.number)
    const bytes = encodeMessage(key === undefined ? message : signs!.signRequest(key, message))
    const send = () => world.network.send(this.endpoint, node, bytes, message.kind)
    if (random.chance(duplicates)) {
      world.time.after(random.below(2000), () => void (this.isDead || send()))
    }
    const sent = send()
    if (sent) this.events?.sent(node, message, call?.number)
    return sent
  }
}

const toOutcome = (method: MethodSpec, result: CallResult<unknown>): Outcome => {
  if (result.ok) return { kind: "ok", output: decodeResult(method, result.value) }
  const kind = tookEffect(result.outcomes) === "no" ? "failed" : "unknown"
  return { kind, error: formatCode(result.code, result.status) }
}

/** Decodes the result of a call whose policy worked on encoded replies. */
const decodeResult = ({ output }: MethodSpec, answer: unknown): unknown => {
  if (answer instanceof Uint8Array) return output.decode(answer)
  if (!Array.isArray(answer)) return answer
  // Such a policy cannot tell that a Byzantine node's reply is malformed.
  return answer.flatMap((vote: Vote<unknown>) => {
    if (!(vote.message instanceof Uint8Array)) return [vote]
    const message = tryDecode(output, vote.message)
    return message === undefined ? [] : [{ ...vote, message }]
  })
}
