/**
 * Three replicas of a service that share an in-memory log. The replicas and their state machines
 * are real, and consensus is replaced by applying each operation at all replicas in turn.
 */
import { randomUUID } from "node:crypto"
import { create } from "@bufbuild/protobuf"
import { NO_BYTES } from "../../../../src/base/bytes.ts"
import { decodeState, encodeState } from "../../../../src/state/stateCodec.ts"
import { pause, startTimer } from "../../src/clock.ts"
import { makeLogMachine } from "../../src/cluster/protocol.ts"
import type { Entry } from "../../src/entry.ts"
import { EntriesSchema } from "../../src/gen/replicated/v1/replicated_pb.ts"
import { formatEntry } from "../../src/log.ts"
import {
  type CallOptions,
  type CommandRequest,
  type GroupPort,
  type Outcome,
  ServiceReplica
} from "../../src/replica.ts"
import type { Machine } from "../../src/stateMachine.ts"
import { type FinalizeOptions, finalizeUpgrade } from "../../src/upgrade.ts"
import type { Program } from "../../src/versions.ts"

const IDS = [1, 2, 3]

interface Service<State> {
  readonly program: Program<State>
}
interface Replica<State> {
  readonly program: Program<State>
  readonly application: ReturnType<typeof makeLogMachine<State>>
  readonly machine: Machine<State>
  readonly instance: ServiceReplica<State>
}

export class FakeConsensus<State> {
  timeMs = Date.UTC(2030, 0)
  leader = 1
  /** The last command request that a replica forwarded. */
  lastOrder: CommandRequest | undefined
  /** The replicas that do not report their versions. They still apply the log. */
  readonly unreachable = new Set<number>()
  /** The warnings of all replicas. */
  readonly warnings: Array<string> = []
  private readonly stateBytesMax: number
  private readonly replicas: Array<Replica<State>>

  constructor(service: Service<State>, stateBytesMax = 2 ** 20) {
    this.stateBytesMax = stateBytesMax
    this.replicas = IDS.map((id) => this.start(id, service.program))
  }

  replica(id: number): Replica<State> {
    return this.replicas[id - 1]!
  }

  call(id: number, name: string, input: unknown, options?: CallOptions): Promise<unknown> {
    return this.replica(id).instance.call(
      name,
      { input: encodeState(input), isValidated: true },
      options
    )
  }

  /** Calls `finalizeUpgrade` at one replica. */
  finalizeAt(id: number, options?: FinalizeOptions): Promise<number> {
    const fetchVersions = async () =>
      IDS.map((id) => {
        const { version } = this.replica(id).program
        return { address: `replica:${id}`, version: this.unreachable.has(id) ? undefined : version }
      })
    return finalizeUpgrade(this.replica(id).instance, fetchVersions, options)
  }

  /** Delivers a duplicate of a command request, as the network might. */
  resend(order: CommandRequest): Promise<Outcome> {
    return this.replica(this.leader).instance.executeAsLeader(order)
  }

  snapshot(id = 1): Uint8Array {
    return encodeState(this.replica(id).machine)
  }

  /** Restarts a replica from its snapshot, optionally with another version of the service. */
  restart(id: number, { program }: Service<State> = this.replica(id)): void {
    this.replicas[id - 1] = this.start(id, program, this.snapshot(id))
  }

  /** Restarts all replicas from a snapshot, as `quorate-replicated recover` does. */
  recover(snapshot: Uint8Array, name: string): void {
    for (const [at, { program }] of this.replicas.entries())
      this.replicas[at] = this.start(at + 1, program, snapshot, name)
  }

  private start(
    id: number,
    program: Program<State>,
    snapshot?: Uint8Array,
    recovery?: string
  ): Replica<State> {
    const warn = (line: string, err: unknown) => this.warnings.push(formatEntry({ err }, line))
    const instance = new ServiceReplica(program, this.makePort(id), warn)
    const application = makeLogMachine<State>((machine) => instance.onApplied(machine))
    const machine = snapshot ? (decodeState(snapshot) as Machine<State>) : application.initial()
    if (recovery !== undefined) application.onRecovered?.(machine, recovery)
    instance.onApplied(machine)
    return { program, application, machine, instance }
  }

  private async commit(entry: Entry): Promise<number> {
    // A replica never applies an operation within the call that submits it.
    await Promise.resolve()
    const { timeMs, stateBytesMax } = this
    const operation = create(EntriesSchema, { entries: [encodeState(entry)] })
    const context = { call: "", clientKey: NO_BYTES, isOperator: false, timeMs, stateBytesMax }
    for (const { application, machine } of this.replicas)
      application.apply(machine, operation, context)
    return this.replica(1).machine.index
  }

  private makePort(self: number): GroupPort {
    return {
      self,
      stateBytesMax: this.stateBytesMax,
      leader: () => this.leader,
      submit: (entry) => this.commit(entry),
      readIndex: async () => this.replica(1).machine.index,
      forward: (to, order) => this.replica(to).instance.executeAsLeader((this.lastOrder = order)),
      runWithCpuLimit: (_, run) => run(),
      now: () => this.timeMs,
      syncClock: async () => {},
      makeId: randomUUID,
      pause,
      startTimer
    }
  }
}

/** Resolves with the status code that a call is rejected with, or with "ok" if it succeeds. */
export const awaitStatus = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    () => "ok",
    (error) => error.statusCode ?? error
  )
