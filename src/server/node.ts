/**
 * Assembles a node for one epoch. Start here to read src/server.
 *
 * The parts are constructed side by side, and each receives only the parts that it uses. None of
 * them performs I/O except through ports.ts, so the production host and the simulator both call
 * {@link makeNode}. A message passes through the parts in this order:
 * 1. endpoint.ts receives it on a channel, and manages flow-control credit.
 * 2. accounts.ts delays it if its sender causes too much work, and bans a member that keeps
 *    violating the protocol, for example by failing sequenceCheck.ts.
 * 3. signing/batchVerifier.ts verifies its signatures.
 * 4. replicaCore.ts passes it to the engine, and observers.ts reports the step to telemetry.
 * 5. wal/ persists the resulting records with group commit.
 * 6. signing/batchSigner.ts signs the messages that the core's durability barrier releases, and
 *    endpoint.ts sends them. signing/thresholdSigner.ts creates and combines threshold shares.
 *
 * The other modules support the node's lifecycle and its streams:
 * - startupBarrier.ts keeps a starting node out of the protocol until its peers have checked in.
 * - dialOrder.ts decides which of two members opens their link.
 * - transfer/ serves and downloads snapshots for lagging members.
 * - membership/membership.ts changes the members, and opens a node for each epoch.
 * - membership/recovery.ts builds a new WAL after permanent quorum loss, or from a backup.
 * - streamBuffer.ts retains a stream's items until the reader acknowledges them.
 */

import { Memory } from "../base/memory.ts"
import type { Blob } from "../state/blob.ts"
import { getMethodId, type MethodId } from "../wire/messages/message.ts"
import type { Keyring } from "../wire/signedBytes.ts"
import { Accounts, type PenaltyOptions } from "./accounts.ts"
import {
  type EndpointChannel,
  type EndpointOptions,
  type EndpointPorts,
  ReplicaEndpoint
} from "./endpoint.ts"
import { Engine } from "./engine/engine.ts"
import type { EngineOptions } from "./engine/engineState.ts"
import type { Input } from "./engine/types/input.ts"
import { type ProtocolSpec, sendsBeforeSync } from "./engine/types/protocol.ts"
import type { ReplicaObservers } from "./observers.ts"
import type { ReplicaPorts } from "./ports.ts"
import { ReplicaCore } from "./replicaCore.ts"
import { BatchSigner, indexMethods, requireKeys } from "./signing/batchSigner.ts"
import { BatchVerifier } from "./signing/batchVerifier.ts"
import { ThresholdSigner } from "./signing/thresholdSigner.ts"
import { StateTransfer } from "./transfer/stateTransfer.ts"
import type { Wal } from "./wal/wal.ts"

/** The parts of a node that work without channels. */
export interface CoreParts {
  readonly engine: Engine
  readonly core: ReplicaCore
  /** Absent in a group without durability. */
  readonly wal: Wal | undefined
  readonly transfer: StateTransfer
  readonly accounts: Accounts
}

export interface ReplicaNode<C extends EndpointChannel = EndpointChannel> extends CoreParts {
  readonly endpoint: ReplicaEndpoint<C>
}

export interface CoreOptions
  extends Pick<
    EngineOptions,
    "self" | "system" | "epoch" | "protocols" | "limits" | "isEffect" | "getCaller" | "secret"
  > {
  /** Absent in a group without durability. */
  readonly wal: Wal | undefined
  readonly ports: ReplicaPorts
  /** This epoch's part of the clients' memory, if the node has other parts. */
  readonly memory?: Memory
  /** Required if any method is signed or carries proofs. */
  readonly keyring?: Keyring | undefined
  readonly observers?: ReplicaObservers | undefined
  readonly penalties?: PenaltyOptions | undefined
  /** Lets a test observe the engine or inject a bug into it. */
  readonly decorateEngine?: ((engine: Engine) => Engine) | undefined
}

export interface NodeOptions<C extends EndpointChannel>
  extends Omit<CoreOptions, "ports" | "secret">,
    Pick<EndpointOptions<C>, "group" | "checkLink"> {
  readonly ports: NodePorts
  /** Lets a test intercept what the core sends, for example to make the node Byzantine. */
  readonly decorateCore?: ((options: CoreOptions) => CoreOptions) | undefined
}

/** The ports that a host implements. The endpoint implements the core's remaining ports. */
export type NodePorts = EndpointPorts &
  Omit<ReplicaPorts, "sendToPeer" | "getQueuedBytes" | "sendToClient" | "disconnect">

const COIN_SECRET_BYTES = 16

/** @throws ProtocolDefinitionError */
export const makeNode = <C extends EndpointChannel = EndpointChannel>(
  options: NodeOptions<C>
): ReplicaNode<C> => {
  const { self, system, protocols, limits, group, checkLink, wal, ports } = options
  const coreOptions: CoreOptions = {
    ...options,
    secret: () => ports.randomBytes(COIN_SECRET_BYTES),
    ports: {
      ...ports,
      sendToPeer: (peer, message) => endpoint.sendToPeer(peer, message),
      getQueuedBytes: (peer) => endpoint.getQueuedBytes(peer),
      sendToClient: (route, reply) => endpoint.sendToClient(route, reply),
      disconnect: (member, detail) => endpoint.disconnect(member, detail)
    }
  }
  const parts = makeCore(options.decorateCore?.(coreOptions) ?? coreOptions)
  const { engine, core, accounts } = parts
  const endpoint = new ReplicaEndpoint<C>(
    { core, status: engine.status, accounts },
    { self, system, protocols, limits, group, checkLink, storeId: wal?.storeId, ports }
  )
  return { ...parts, endpoint }
}

/**
 * Assembles a node without an endpoint, for a caller that passes it messages directly.
 * @throws ProtocolDefinitionError
 */
export const makeCore = (options: CoreOptions): CoreParts => {
  const { self, system, epoch = 1, protocols, limits, wal, ports, keyring, observers } = options
  const methods = indexMethods(protocols)
  requireKeys(methods, keyring)
  const { clock } = ports
  const { memory = new Memory(limits.clientsBytesMax) } = options

  // The parts call back into the core, but never before it has been constructed.
  const deliver = (input: Input): void => core.push(input)
  const transfer = new StateTransfer({
    limits,
    clock,
    request: ports.requestRange,
    findCheckpoint: (digest): Blob | undefined => engine.findCheckpoint(digest),
    deliver
  })
  const accounts = new Accounts({
    ...options.penalties,
    system,
    limits,
    clock,
    memory,
    admit: (sender, input) => core.admit(sender, input),
    disconnect: (member, detail) => ports.disconnect?.(member, detail),
    report: (detail, about) =>
      ports.report(about === undefined ? "penalty" : "event", detail, about)
  })

  const verifier =
    keyring && new BatchVerifier({ limits, memory, keyring, system, methods, deliver })
  const thresholdSigner =
    keyring?.threshold && new ThresholdSigner(keyring.scope, keyring.threshold)
  const signer =
    keyring !== undefined && [...methods.values()].some(({ signed }) => signed === true)
      ? new BatchSigner({
          self,
          keyring,
          methods,
          send: (message) => core.send(message),
          signShare:
            thresholdSigner && ((message) => thresholdSigner.sign(message, () => core.wake()))
        })
      : undefined

  const plainEngine = new Engine({
    self,
    system,
    epoch,
    protocols,
    limits,
    memory,
    isEffect: options.isEffect,
    getCaller: options.getCaller,
    secret: options.secret,
    hasWal: wal !== undefined,
    isVolatile: wal === undefined,
    reportsWork: system.model === "byzantine",
    listsClients: keyring?.isListed !== undefined,
    sign: signer && ((message) => signer.signNow(message)),
    verifier: verifier?.verifySync
  })
  const engine = options.decorateEngine?.(plainEngine) ?? plainEngine

  const core: ReplicaCore = new ReplicaCore({
    engine,
    wal,
    ports,
    limits,
    sentBeforeSync: listSentBeforeSync(protocols),
    transfer,
    accounts,
    signer,
    verifier,
    thresholdSigner,
    observers
  })
  return { engine, core, wal, transfer, accounts }
}

const getProtocolId = ({ name }: ProtocolSpec): MethodId => getMethodId(name)

const listSentBeforeSync = (protocols: ReadonlyArray<ProtocolSpec>): ReadonlySet<MethodId> => {
  const phases = protocols.flatMap(({ methods }) => methods).filter(sendsBeforeSync)
  const machines = protocols.filter((it) => it.stateful?.stateMachine?.sendBeforeSync === true)
  return new Set([
    ...phases.map(({ fullName }) => getMethodId(fullName)),
    ...machines.map(getProtocolId)
  ])
}
