/**
 * Starts a replica in Byzantine mode.
 *
 * The group runs PBFT, or Heterogeneous Paxos if its group file defines learners (parties with
 * their own trust assumptions). No leader is trusted to execute commands, so a replica submits its
 * callers' commands as an ordinary consensus client. Every replica executes them (see execute.ts).
 */
import { randomUUID } from "node:crypto"
import { create } from "@bufbuild/protobuf"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as ManagedRuntime from "effect/ManagedRuntime"
import { makeClient as makeHetPaxosClient } from "../../../../apps/hetpaxos/client.ts"
import { HetPaxos, hetpaxos } from "../../../../apps/hetpaxos/protocol.ts"
import { makeClient as makePbftClient } from "../../../../apps/pbft/client.ts"
import { Pbft, pbft } from "../../../../apps/pbft/protocol.ts"
import { Clients } from "../../../../gen/replicated/v1/clients_quorate.ts"
import {
  type ExecutionResult,
  ExecutionResultSchema,
  type CommandRequest as Sent
} from "../../../../gen/replicated/v1/replicated_pb.ts"
import { toHex } from "../../../../src/base/bytes.ts"
import { HostPorts, nodeHostPorts } from "../../../../src/platform-node/hostPorts.ts"
import * as NodeGroup from "../../../../src/platform-node/NodeGroup.ts"
import { findLearner } from "../../../../src/quorum/learners.ts"
import { quorum } from "../../../../src/quorum/Policy.ts"
import { formatCause, isDataLossError } from "../../../../src/runtime/group/errors.ts"
import {
  type GroupConfig,
  GroupConfigError,
  parseGroup
} from "../../../../src/runtime/group/Group.ts"
import { isLoopback } from "../../../../src/runtime/group/linkPolicy.ts"
import { encodeOperation } from "../../../../src/runtime/protocol/StateMachine.ts"
import { wrapHandlers } from "../../../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../../src/server/engine/types/protocol.ts"
import { serveClients } from "../client/serveClients.ts"
import { Snapshots } from "../client/snapshots.ts"
import { pause, startTimer } from "../clock.ts"
import { digestCall } from "../idempotency.ts"
import { makeInspection } from "../inspection.ts"
import { makeThrottle } from "../inspectionLimits.ts"
import type { Log } from "../log.ts"
import { makeNodeLogger } from "../nodeLog.ts"
import type { Platform } from "../platform.ts"
import {
  ALL_REPLICAS,
  type CommandRequest,
  type GroupPort,
  type Outcome,
  ServiceReplica
} from "../replica.ts"
import { type RunningReplica, runReplica } from "../runReplica.ts"
import type { Machine } from "../stateMachine.ts"
import type { ExecutionObserver, Program } from "../versions.ts"
import { describeCaller, getRejection, makePreflight } from "./admission.ts"
import { detectDivergence } from "./divergence.ts"
import { type ByzantineMachine, executeByzantine } from "./execute.ts"
import { Voter } from "./voter.ts"
import type { Vote } from "./votes.ts"

interface ByzantineOptions {
  /** The name of the service. */
  readonly name: string
  /** The path of the group file. */
  readonly group: string
  readonly id: number
  readonly dataDir: string
  /** See `StartOptions`. */
  readonly listen: string | undefined
  /** The path of the replica's private key. */
  readonly key: string
  /** Whether the replica may start without data. By default, only if all addresses are loopback. */
  readonly bootstrap: boolean | undefined
  readonly context: Context.Context<never>
  readonly platform: Platform
  readonly log: Log
}

const formatReplaceCommand = (group: string, self: number): string =>
  `npx quorate keygen --from ${group} --replace ${self} --out next`

/**
 * Returns whether the replica may initialize its data directory. This must be explicit, because a
 * replica that has lost its disk has forgotten its votes and could equivocate.
 * @throws Error if the directory is empty and may not be initialized
 */
const canInit = (
  { group, id, dataDir, bootstrap, platform }: ByzantineOptions,
  addresses: ReadonlyArray<string>
): boolean => {
  const mayBootstrap = bootstrap ?? addresses.every(isLoopback)
  if (mayBootstrap || platform.openDirectory(dataDir).list().length > 0) return mayBootstrap
  const hint = `if replica ${id} has never run, set "bootstrap: true"`
  const command = formatReplaceCommand(group, id)
  throw new Error(
    `data directory ${dataDir} is empty: ${hint}; if it has lost its disk, run: ${command}`
  )
}

export const joinByzantineGroup = async <State>(
  program: Program<State>,
  options: ByzantineOptions
): Promise<RunningReplica<State>> => {
  const { name, group, id: self, dataDir, key, context, platform, log } = options
  const stopping = new AbortController()
  let isReady = false
  let latest: Machine<State> | undefined
  const reportDivergence = (commands: ReadonlyArray<string>): void =>
    log.error(
      `replica state diverged after ${commands.join(", ")}: commands must be deterministic; ` +
        'test them with checkReplicated and faults: "byzantine"'
    )
  // Until it is ready, the replica is replaying old commands, which it must not report again.
  const observe: ExecutionObserver = (request, run, getError) =>
    isReady && program.observe ? program.observe(request, run, getError) : run()
  const stateMachine = executeByzantine(
    { ...program, observe },
    (machine) => {
      latest = machine
      replica.onApplied(machine)
      voter.onApplied()
    },
    (line, thrown) => {
      if (isReady) log.exception(line, thrown)
    }
  )
  const snapshots = new Snapshots()
  const { protocol, calls, addresses } = makeConsensus(
    program,
    snapshots.attach(stateMachine),
    group,
    { key, self, log },
    platform
  )
  const config = (): GroupConfig => platform.readJson(group) as GroupConfig
  const init = canInit(options, addresses)
  const replica: ServiceReplica<State> = new ServiceReplica(
    program,
    new ByzantineGroupPort(self, stopping.signal, calls),
    log.exception
  )
  const ownerKey = platform.readKey(key).publicKey
  const submit = (vote: Vote) => calls.run({ vote })
  const voting = { key: toHex(ownerKey), submit, group: config, warn: log.exception }
  const voter: Voter = new Voter(replica, voting)
  const throttle = makeThrottle()
  const inspection = makeInspection(replica, {
    throttle,
    name: config().group,
    address: config().nodes.find(({ id }) => id === self)!.address,
    group: config,
    ownerKey
  })
  return runReplica({
    replica,
    context,
    log,
    stopping,
    protocols: [
      detectDivergence(
        withInstallHook(protocol, calls.refreshState),
        () => latest,
        reportDivergence
      ),
      inspection,
      serveClients(replica, { name, group: config, throttle, snapshots, warn: log.exception })
    ],
    upgrade: { commit: voter.approve, group: config, ownerKey },
    member: [
      group,
      self,
      {
        dataDir,
        listen: options.listen,
        init,
        key,
        watch: true
      }
    ],
    onCaughtUp: () => {
      isReady = true
    },
    onClosed: () => calls.close()
  }).catch((error) => {
    if (!isDataLossError(error)) throw error
    // The identity is a key in the group file, which only the group's owners can replace. Voting
    // under the old key could equivocate, and would use up one of the faults that are tolerated.
    const hint = `replace this replica with a new key: ${formatReplaceCommand(group, self)}`
    throw new Error(`${formatCause(error)}; ${hint}`, { cause: error })
  })
}

/**
 * Wraps a protocol so that it calls `onInstalled` after its node has installed a snapshot.
 *
 * The `ServiceReplica` receives the state only when its node applies a command or serves a read. A
 * node that has started a view change which no peer joins does neither, and advances only by
 * installing snapshots. Without this hook, the replica would keep serving its old state.
 */
const withInstallHook = <Protocol extends { readonly spec: ProtocolSpec }>(
  protocol: Protocol,
  onInstalled: () => void
): Protocol => ({
  ...protocol,
  spec: wrapHandlers(protocol.spec, (run, handler) => (context) => {
    if (handler.kind === "hook" && handler.name === "onSnapshotInstalled") onInstalled()
    return run(context)
  })
})

type RequestFields = Partial<
  Pick<Sent, "call" | "name" | "input" | "sinceIndex" | "keyTtlMs" | "traceparent">
> & { readonly vote?: Vote }
export interface ConsensusClient {
  /** Submits a command, a vote, or a no-op if the request has neither a name nor a vote. */
  readonly run: (request: RequestFields) => Promise<ExecutionResult>
  /** Sends a read to all nodes, which makes each node pass its current state to its replica. */
  readonly refreshState: () => void
  readonly close: () => Promise<void>
}

/** Submits a command again for as long as a migration pauses commands. */
export const retryWhilePaused = async (
  submit: () => Promise<ExecutionResult>
): Promise<ExecutionResult> => {
  for (; ; await pause()) {
    const result = await submit()
    if (!result.paused) return result
  }
}

/** If no quorum responds in time, the request is submitted without a preflight check. */
const PREFLIGHT_OPTIONS = { timeout: 1_000 }

/** Selects the consensus protocol for a group file, and creates a client for that protocol. */
const makeConsensus = (
  program: Program<any>,
  stateMachine: ByzantineMachine<any>,
  group: string,
  client: ClientOptions,
  ports: HostPorts
) => {
  const parsed = parseGroup(ports.readJson(group), group)
  if (parsed instanceof GroupConfigError) throw parsed
  if (parsed.faults !== "byzantine")
    throw new TypeError(
      `invalid "group": ${group} has "faults": "crash", but this option selects Byzantine mode; ` +
        'in crash mode, set "nodes" instead'
    )
  // PBFT has a single fault threshold, so it cannot express learners' differing trust assumptions.
  const { learners } = parsed.system
  const addresses = [...parsed.addresses.values()]
  const { key, self = 0, learner = learners && findLearner(learners, self) } = client
  const links = NodeGroup.layerFile(group, { key, learner, watch: true }).pipe(
    Layer.provide(Layer.succeed(HostPorts, ports)),
    Layer.provideMerge(Logger.layer([makeNodeLogger(client.log)]))
  )
  const makeCalls = <R>(
    runtime: ManagedRuntime.ManagedRuntime<R, unknown>,
    submit: (request: RequestFields) => Effect.Effect<ExecutionResult, Error, R>,
    readAtQuorum: (operation: { readonly content: Uint8Array }) => Effect.Effect<unknown, Error, R>
  ): ConsensusClient => {
    const preflight = makePreflight((request) =>
      runtime.runPromise(readAtQuorum(encodeOperation(stateMachine, request)))
    )
    const run = async (fields: RequestFields): Promise<ExecutionResult> => {
      const { name, input } = fields
      if (name === undefined || input === undefined) return runtime.runPromise(submit(fields))
      const request = { ...fields, name, input, ...describeCaller(program, name, input) }
      const message = await preflight(request)
      if (message === undefined) return retryWhilePaused(() => runtime.runPromise(submit(request)))
      return create(ExecutionResultSchema, { rejection: { message, statusCode: 503 } })
    }
    const refreshState = (): void =>
      void runtime.runPromise(readAtQuorum(encodeOperation(stateMachine, {}))).catch(() => {})
    return { run, refreshState, close: () => runtime.dispose() }
  }
  if (learners === undefined) {
    const runtime = ManagedRuntime.make(
      Layer.merge(Pbft.layer, Clients.layer).pipe(Layer.provide(links))
    )
    return {
      addresses,
      getClient: () => runtime.runPromise(Clients.use(Effect.succeed)),
      protocol: pbft(stateMachine),
      calls: makeCalls(runtime, makePbftClient(stateMachine).submit, (operation) =>
        Pbft.use((it) => it.read(operation, { ...PREFLIGHT_OPTIONS, policy: quorum() }))
      )
    }
  }
  const runtime = ManagedRuntime.make(
    Layer.merge(HetPaxos.layer, Clients.layer).pipe(Layer.provide(links))
  )
  return {
    addresses,
    getClient: () => runtime.runPromise(Clients.use(Effect.succeed)),
    protocol: hetpaxos(stateMachine),
    calls: makeCalls(runtime, makeHetPaxosClient(stateMachine).submit, (operation) =>
      HetPaxos.use((it) => it.read(operation, { ...PREFLIGHT_OPTIONS, policy: quorum() }))
    )
  }
}

interface ClientOptions {
  readonly log: Log
  readonly key?: string | undefined
  /** The ID of the replica that the client belongs to, if any. */
  readonly self?: number
  /** The learner whose quorums the client trusts. Default: the replica's learner, or the first. */
  readonly learner?: string | undefined
}

/** Creates a client for a caller that is not a replica. */
export const makeConsensusClient = <State>(
  program: Program<State>,
  group: string,
  client: ClientOptions
) => {
  const stateMachine = executeByzantine(
    program,
    () => {},
    () => {}
  )
  const { calls, getClient } = makeConsensus(program, stateMachine, group, client, nodeHostPorts)
  return { calls, getClient }
}

export class ByzantineGroupPort implements GroupPort {
  readonly self: number
  private readonly stopping: AbortSignal
  private readonly calls: ConsensusClient

  constructor(self: number, stopping: AbortSignal, calls: ConsensusClient) {
    this.self = self
    this.stopping = stopping
    this.calls = calls
  }

  readonly leader = (): number => ALL_REPLICAS
  readonly forward = async (_: number, request: CommandRequest): Promise<Outcome> => {
    const { call, name, input, sinceIndex, keyTtlMs, traceparent = "" } = request
    const fields = { call, name, input, sinceIndex: BigInt(sinceIndex), keyTtlMs, traceparent }
    let response: ExecutionResult
    try {
      response = await this.calls.run(fields)
    } catch (error) {
      const reason = getRejection(error)
      if (reason === undefined) throw error
      const problem = `replicas rejected "${name}", but it may still execute after their upgrade`
      return { kind: "unknown", message: `${problem}: ${reason}` }
    }
    const { index, rejection, expired } = response
    if (expired) return { kind: "expired" }
    if (rejection === undefined) return { kind: "executed", index: Number(index) }
    return { kind: "failed", failure: rejection }
  }
  readonly makeCallId = (id: string, name: string, input: Uint8Array): string =>
    id + digestCall(name, input)
  /**
   * Commits a no-op and returns its index. A read that bypasses consensus needs a quorum of equal
   * replies, which rarely exists while concurrent writes keep the replicas at different indexes.
   */
  readonly readIndex = async (): Promise<number> => {
    for (;;) {
      try {
        return Number((await this.calls.run({})).index)
      } catch (error) {
        // A new member receives no response until the membership that includes it takes effect.
        if (this.stopping.aborted) throw error
        await pause()
      }
    }
  }
  readonly runWithCpuLimit = <A>(_: string, run: () => A): A => run()
  readonly now = (): number => Date.now()
  readonly makeId = (): string => randomUUID()
  readonly pause = pause
  readonly startTimer = startTimer
  // The remaining members support a leader that executes commands, which Byzantine mode lacks.
  readonly submit = () => Promise.reject(new Error("cannot submit log entries in Byzantine mode"))
  readonly stateBytesMax = 0
  readonly syncClock = async () => {}
}
