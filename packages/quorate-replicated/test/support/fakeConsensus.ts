/**
 * Three replicas of a service that share an in-memory log. The replicas and their state machines
 * are real, and consensus is replaced by applying each operation at all replicas in turn.
 */
import { create, type Message } from "@bufbuild/protobuf"
import {
  CommandRequestSchema,
  EntriesSchema,
  type ExecutionResult,
  ExecutionResultSchema
} from "../../../../gen/replicated/v1/replicated_pb.ts"
import { NO_BYTES, toHex } from "../../../../src/base/bytes.ts"
import { makeMemberKeys } from "../../../../src/quorum/memberKeys.ts"
import { makeQuorumSystem } from "../../../../src/quorum/QuorumSystem.ts"
import type { StateMachine } from "../../../../src/runtime/protocol/StateMachine.ts"
import { decodeState, encodeState } from "../../../../src/state/stateCodec.ts"
import { describeCaller } from "../../src/byzantine/admission.ts"
import { executeByzantine } from "../../src/byzantine/execute.ts"
import { ByzantineGroupPort, retryWhilePaused } from "../../src/byzantine/join.ts"
import { Voter } from "../../src/byzantine/voter.ts"
import { bootstrap, type Vote } from "../../src/byzantine/votes.ts"
import { commitMigration } from "../../src/cluster/migration.ts"
import { makeLogMachine } from "../../src/cluster/protocol.ts"
import { formatEntry } from "../../src/log.ts"
import {
  type CallOptions,
  type CommandRequest,
  type GroupPort,
  type Outcome,
  ServiceReplica
} from "../../src/replica.ts"
import type { Machine } from "../../src/stateMachine.ts"
import { type CommitUpgrade, type FinalizeOptions, finalizeUpgrade } from "../../src/upgrade.ts"
import type { Program } from "../../src/versions.ts"

export const MODES = ["crash", "byzantine"] as const
type Mode = (typeof MODES)[number]

const IDS = [1, 2, 3]
const getKey = (id: number): Uint8Array => Uint8Array.of(id)
const NODES = IDS.map((id) => ({ id, address: `replica:${id}`, key: toHex(getKey(id)) }))
/** Any two replicas are a quorum, also in Byzantine mode. */
const MEMBER_KEYS = makeMemberKeys(
  makeQuorumSystem(IDS, "crash"),
  new Map(IDS.map((id) => [id, getKey(id)]))
)

interface Service<State> {
  readonly program: Program<State>
}
interface Replica<State> {
  readonly program: Program<State>
  readonly application: StateMachine<Machine<State>, any, any>
  readonly machine: Machine<State>
  readonly instance: ServiceReplica<State>
  readonly port: GroupPort
  readonly commitUpgrade: CommitUpgrade
}

export class FakeConsensus<State> {
  timeMs = Date.UTC(2030, 0)
  /** The leader in crash mode. */
  leader = 1
  /** The last command request that a replica forwarded. */
  lastOrder: CommandRequest | undefined
  /** The replicas that do not report their versions. They still apply the log. */
  readonly unreachable = new Set<number>()
  /** The warnings of all replicas. */
  readonly warnings: Array<string> = []
  private readonly mode: Mode
  private readonly stateBytesMax: number
  private readonly replicas: Array<Replica<State>>

  constructor(mode: Mode, service: Service<State>, stateBytesMax = 2 ** 20) {
    this.mode = mode
    this.stateBytesMax = stateBytesMax
    this.replicas = IDS.map((id) => this.start(id, service.program))
  }

  replica(id: number): Replica<State> {
    return this.replicas[id - 1]!
  }

  call(id: number, name: string, input: unknown, options?: CallOptions): Promise<unknown> {
    return this.replica(id).instance.call(name, encodeState(input), options)
  }

  /** Calls `finalizeUpgrade` at one replica. */
  finalizeAt(id: number, options?: FinalizeOptions) {
    const { instance, commitUpgrade: commit } = this.replica(id)
    const fetchVersions = async () =>
      NODES.map(({ id, address }) => {
        const { version } = this.replica(id).program
        return { address, version: this.unreachable.has(id) ? undefined : version }
      })
    return finalizeUpgrade(instance, { fetchVersions, commit }, options)
  }

  /** Finalizes an upgrade at replica 2, after replica 1 has voted if the mode requires that. */
  async finalize(options?: FinalizeOptions) {
    if (this.mode === "byzantine") await this.finalizeAt(1, options)
    return this.finalizeAt(2, options)
  }

  /** Delivers a duplicate of a command request, as the network might. */
  resend(order: CommandRequest): Promise<Outcome> {
    return this.replica(1).port.forward(this.leader, order)
  }

  snapshot(id = 1): Uint8Array {
    return encodeState(this.replica(id).machine)
  }

  /** Restarts a replica from its snapshot, optionally with another version of the service. */
  restart(id: number, { program }: Service<State> = this.replica(id)): void {
    this.replicas[id - 1] = this.start(id, program, this.snapshot(id))
  }

  /** Restarts all replicas from a snapshot, as `quorate recover` does. */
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
    const base =
      this.mode === "crash" ? this.crashPort(id, program) : this.byzantinePort(id, program)
    const forward: GroupPort["forward"] = (to, order) => base.forward(to, (this.lastOrder = order))
    const port = { ...base, forward }
    const warn = (line: string, err: unknown) => this.warnings.push(formatEntry({ err }, line))
    const instance = new ServiceReplica(program, port, warn)
    const voter = new Voter(instance, {
      key: toHex(getKey(id)),
      submit: (vote: Vote) => this.commit(create(CommandRequestSchema, { vote }), getKey(id)),
      group: () => ({ nodes: NODES, stateBytesMax: this.stateBytesMax }),
      warn
    })
    const commitUpgrade = this.mode === "crash" ? commitMigration(instance, warn) : voter.approve
    const follow = (machine: Machine<State>) => {
      instance.onApplied(machine)
      if (this.mode === "byzantine") voter.onApplied()
    }
    const application =
      this.mode === "crash" ? makeLogMachine(follow) : executeByzantine(program, follow, warn)
    const machine = snapshot ? (decodeState(snapshot) as Machine<State>) : application.initial()
    if (this.mode === "byzantine" && snapshot === undefined) bootstrap(machine, program)
    if (recovery !== undefined) application.onRecovered?.(machine, recovery)
    follow(machine)
    return { program, application, machine, instance, port, commitUpgrade }
  }

  private async commit(operation: Message, clientKey = NO_BYTES): Promise<ExecutionResult> {
    // A replica never applies an operation within the call that submits it.
    await Promise.resolve()
    const { timeMs, stateBytesMax } = this
    const caller = { call: "", clientKey, isOperator: false }
    const about = { ...caller, timeMs, stateBytesMax, memberKeys: MEMBER_KEYS }
    const [result] = this.replicas.map(({ application, machine }) =>
      application.apply(machine, operation, about)
    )
    return create(ExecutionResultSchema, result as ExecutionResult)
  }

  private crashPort(self: number, program: Program<State>): GroupPort {
    return {
      ...this.byzantinePort(self, program),
      stateBytesMax: this.stateBytesMax,
      leader: () => this.leader,
      submit: async (entry) => {
        const { index } = await this.commit(
          create(EntriesSchema, { entries: [encodeState(entry)] })
        )
        return Number(index)
      },
      readIndex: async () => this.replica(1).machine.index,
      forward: (to, order) => this.replica(to).instance.executeAsLeader(order),
      now: () => this.timeMs
    }
  }

  private byzantinePort(self: number, program: Program<State>): GroupPort {
    return new ByzantineGroupPort(self, new AbortController().signal, {
      run: (order) => {
        const caller = order.name && describeCaller(program, order.name, order.input!)
        const request = create(CommandRequestSchema, { ...order, ...caller })
        return retryWhilePaused(() => this.commit(request))
      },
      refreshState: () => {},
      close: async () => {}
    })
  }
}

/** Resolves with the status code that a call is rejected with, or with "ok" if it succeeds. */
export const awaitStatus = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    () => "ok",
    (error) => error.statusCode ?? error
  )
