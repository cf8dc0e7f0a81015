/** An instance of a group some of whose instances may lie. */
import { randomUUID } from "node:crypto"
import { create } from "@bufbuild/protobuf"
import type * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import {
  type Order as Sent,
  type Told,
  ToldSchema
} from "../../../gen/replicated/v1/replicated_pb.ts"
import { HostPorts, nodeHostPorts } from "../../../src/platform-node/hostPorts.ts"
import * as NodeGroup from "../../../src/platform-node/NodeGroup.ts"
import { learnerOf } from "../../../src/quorum/learners.ts"
import { quorum } from "../../../src/quorum/Policy.ts"
import { causeOf, isNodeDataLoss } from "../../../src/runtime/group/errors.ts"
import { type GroupConfig, GroupInvalid, parseGroup } from "../../../src/runtime/group/Group.ts"
import { isLoopback } from "../../../src/runtime/group/linkPolicy.ts"
import { operationOf } from "../../../src/runtime/protocol/StateMachine.ts"
import { wrapHandlers } from "../../../src/server/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../src/server/types/protocol.ts"
import { clientOf as hetpaxosClient } from "../../hetpaxos/client.ts"
import { HetPaxos, hetpaxos } from "../../hetpaxos/protocol.ts"
import { clientOf as pbftClient } from "../../pbft/client.ts"
import { Pbft, pbft } from "../../pbft/protocol.ts"
import { after, pause } from "../clock.ts"
import { errorOf, OutcomeUnknown } from "../errors.ts"
import { digestOf } from "../idempotency.ts"
import { inspectionOf } from "../inspection.ts"
import type { Platform } from "../platform.ts"
import { EVERYBODY, type GroupPort, Instance, type Order, type Outcome } from "../replica.ts"
import { type RunningNode, runNode } from "../runReplica.ts"
import type { Machine } from "../stateMachine.ts"
import type { Program } from "../versions.ts"
import { describeCaller, preflight, rejectionOf } from "./admission.ts"
import { comparing } from "./divergence.ts"
import { type Everywhere, everywhere } from "./execute.ts"

interface ByzantineOptions {
  /** The path of the group file. */
  readonly group: string
  readonly self: number
  readonly data: string
  /** See `StartOptions`. */
  readonly listen: string | undefined
  /** The path of the instance's private key. */
  readonly key: string
  /** The instance has never run. Default: true where all addresses are on this machine. */
  readonly begin: boolean | undefined
  readonly context: Context.Context<never>
  readonly platform: Platform
  /** Receives warnings about the replica's stored data. */
  readonly report: (line: string) => void
}

const replaceCommand = (group: string, self: number): string =>
  `npx quorate keygen --from ${group} --replace ${self} --out next`

/** An instance that begins again has forgotten its votes, and could contradict them. */
const mayInit = (
  { group, self, data, begin, platform }: ByzantineOptions,
  addresses: ReadonlyArray<string>
): boolean => {
  const mayBegin = begin ?? addresses.every(isLoopback)
  if (mayBegin || platform.openDirectory(data).list().length > 0) return mayBegin
  const first = `if instance ${self} has never run, give "begin: true"`
  const lost = replaceCommand(group, self)
  throw new Error(`${data} is empty: ${first}; if it has lost its disk, run: ${lost}`)
}

export const joinByzantineGroup = async <State>(
  program: Program<State>,
  options: ByzantineOptions
): Promise<RunningNode<State>> => {
  const { group, self, data, key, context, platform, report } = options
  const stopping = new AbortController()
  let isReady = false
  let latest: Machine<State> | undefined
  const differs = (commands: ReadonlyArray<string>): void =>
    report(
      `others have another state after ${commands.join(", ")}: a command must do the same on ` +
        'every machine, and checkReplicated with faults: "byzantine" finds what does not'
    )
  const application = everywhere(
    program,
    (machine) => {
      latest = machine
      instance.follow(machine)
    },
    (message) => {
      // Before that the instance runs commands of earlier days again.
      if (isReady) report(message)
    }
  )
  const { protocol, calls, addresses } = consensusOf(
    program,
    application,
    group,
    { key, self },
    platform
  )
  const config = (): GroupConfig => platform.readJson(group) as GroupConfig
  const init = mayInit(options, addresses)
  const instance: Instance<State> = new Instance(
    program,
    new ByzantineCalls(self, stopping.signal, calls)
  )
  const inspection = inspectionOf(instance, {
    name: config().group,
    version: program.version,
    address: config().nodes.find(({ id }) => id === self)!.address,
    group: config,
    ownerKey: platform.readKey(key).publicKey
  })
  return runNode({
    instance,
    context,
    report,
    stopping,
    protocols: [
      comparing(onInstalled(protocol, calls.showState), () => latest, differs),
      inspection
    ],
    member: [
      group,
      self,
      {
        dataFolder: data,
        listen: options.listen,
        init,
        key,
        watch: true
      }
    ],
    entered: () => {
      isReady = true
    },
    ended: () => calls.close()
  }).catch((error) => {
    if (!isNodeDataLoss(error)) throw error
    // The identity is a key in the group file, which only the group's owners can replace. Voting
    // under the old key could equivocate, and would use up one of the faults that are tolerated.
    const remedy = `replace this replica with a new key: ${replaceCommand(group, self)}`
    throw new Error(`${causeOf(error)}; ${remedy}`, { cause: error })
  })
}

/**
 * A replica sees the state only when its node applies a command or serves a read. A node that has
 * left its view alone does neither, and advances only by installing snapshots.
 */
const onInstalled = <Protocol extends { readonly spec: ProtocolSpec }>(
  protocol: Protocol,
  installed: () => void
): Protocol => ({
  ...protocol,
  spec: wrapHandlers(protocol.spec, (run, of) => (context) => {
    if (of.kind === "hook" && of.name === "installed") installed()
    return run(context)
  })
})

type Asked = Partial<Pick<Sent, "call" | "name" | "input" | "since" | "keyTtlMs">>
export interface Calls {
  /** Runs a command, or none. */
  readonly run: (order: Asked) => Promise<Told>
  /** Sends a read to all nodes, which makes each of them show its state to its replica. */
  readonly showState: () => void
  readonly close: () => Promise<void>
}

/** If no quorum responds in time, the order is submitted without a preflight check. */
const PREFLIGHT = { timeoutMs: 1_000 }

/** Returns what a group runs, and how its clients call it. */
const consensusOf = (
  program: Program<any>,
  application: Everywhere<any>,
  group: string,
  client: Client,
  ports: HostPorts
) => {
  const parsed = parseGroup(ports.readJson(group), group)
  if (parsed instanceof GroupInvalid) throw parsed
  // Learners trust different instances. PBFT needs one number of faulty ones for all.
  const { learners } = parsed.system
  const addresses = [...parsed.addresses.values()]
  const { key, self = 0, learner = learners && learnerOf(learners, self) } = client
  const links = NodeGroup.layerFile(group, { key, learner, watch: true }).pipe(
    Layer.provide(Layer.succeed(HostPorts, ports))
  )
  const callsOf = <R>(
    runtime: ManagedRuntime.ManagedRuntime<R, unknown>,
    submit: (order: Asked) => Effect.Effect<Told, Error, R>,
    readAtQuorum: (operation: { readonly content: Uint8Array }) => Effect.Effect<unknown, Error, R>
  ): Calls => {
    const objection = preflight((order) =>
      runtime.runPromise(readAtQuorum(operationOf(application, order)))
    )
    const run = async (asked: Asked): Promise<Told> => {
      const { name, input } = asked
      if (name === undefined || input === undefined) return runtime.runPromise(submit(asked))
      const order = { ...asked, name, input, ...describeCaller(program, name, input) }
      const message = await objection(order)
      if (message === undefined) return runtime.runPromise(submit(order))
      return create(ToldSchema, { rejection: { message, statusCode: 503 } })
    }
    const showState = (): void =>
      void runtime.runPromise(readAtQuorum(operationOf(application, {}))).catch(() => {})
    return { run, showState, close: () => runtime.dispose() }
  }
  if (learners === undefined) {
    const runtime = ManagedRuntime.make(Pbft.layer.pipe(Layer.provide(links)))
    return {
      addresses,
      protocol: pbft(application),
      calls: callsOf(runtime, pbftClient(application).submit, (operation) =>
        Pbft.use((it) => it.read(operation, quorum(), PREFLIGHT))
      )
    }
  }
  const runtime = ManagedRuntime.make(HetPaxos.layer.pipe(Layer.provide(links)))
  return {
    addresses,
    protocol: hetpaxos(application),
    calls: callsOf(runtime, hetpaxosClient(application).submit, (operation) =>
      HetPaxos.use((it) => it.read(operation, quorum(), PREFLIGHT))
    )
  }
}

interface Client {
  readonly key?: string | undefined
  /** The instance whose owner asks. */
  readonly self?: number
  /** The learner whose view the client takes. Default: that of the instance, or the first one. */
  readonly learner?: string | undefined
}

/** Calls a group of which the caller is no instance. */
export const callsTo = <State>(program: Program<State>, group: string, client: Client): Calls => {
  const application = everywhere(
    program,
    () => {},
    () => {}
  )
  return consensusOf(program, application, group, client, nodeHostPorts).calls
}

export class ByzantineCalls implements GroupPort {
  readonly self: number
  private readonly stopping: AbortSignal
  private readonly calls: Calls

  constructor(self: number, stopping: AbortSignal, calls: Calls) {
    this.self = self
    this.stopping = stopping
    this.calls = calls
  }

  readonly leader = (): number => EVERYBODY
  readonly ask = async (_: number, order: Order): Promise<Outcome> => {
    const { call, name, input, again, since, keyTtlMs } = order
    const asked = { call, name, input, since: BigInt(since), keyTtlMs }
    let told: Told
    try {
      told = await this.calls.run(asked)
    } catch (error) {
      const reason = rejectionOf(error)
      if (reason === undefined) throw error
      const what = `replicas rejected ${name}, but it may still execute after their upgrade`
      return { kind: "failed", error: new OutcomeUnknown(`${what}: ${reason}`) }
    }
    const { index, rejection, forgotten } = told
    if (forgotten) return { kind: "forgotten" }
    if (rejection === undefined) return { kind: "ran", index: Number(index) }
    if (!again) return { kind: "failed", error: errorOf(rejection) }
    // The group does not record a rejection, so an attempt that timed out can still be executed.
    const error = new OutcomeUnknown(
      `${name} timed out, and its retry failed: ${rejection.message}`
    )
    return { kind: "failed", error }
  }
  readonly nameOf = (id: string, name: string, input: Uint8Array): string =>
    id + digestOf(name, input)
  /** A read without a place in the order would find no quorum while others write. */
  readonly newest = async (): Promise<number> => {
    for (;;) {
      try {
        return Number((await this.calls.run({})).index)
      } catch (error) {
        // A new member gets no answer before the others count on it.
        if (this.stopping.aborted) throw error
        await pause()
      }
    }
  }
  readonly limited = <A>(_: string, run: () => A): A => run()
  readonly now = (): number => Date.now()
  readonly makeName = (): string => randomUUID()
  readonly pause = pause
  readonly after = after
  // No instance runs the commands of others.
  readonly submit = () => Promise.reject(new Error("no instance leads"))
  readonly versions = async () => new Map<number, number>()
  readonly makeLeader = async () => {}
  readonly stateBytesMax = 0
  readonly setClock = async () => {}
}
