/**
 * Connects a remote client to a group in Byzantine mode, where it trusts no single replica. It
 * submits commands as an ordinary consensus client, and reads the feed from every replica.
 *
 * Invariant: the client accepts a result or a feed message only if enough replicas have sent it to
 * include a correct replica.
 */
import { setMaxListeners } from "node:events"
import { toBinary } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { type Change, ChangeSchema } from "../../../../gen/replicated/v1/clients_pb.ts"
import type { ClientsClient } from "../../../../gen/replicated/v1/clients_quorate.ts"
import { RankSet } from "../../../../src/base/rankSet.ts"
import { CallError } from "../../../../src/client/effect/CallError.ts"
import { matching } from "../../../../src/quorum/Policy.ts"
import type { QuorumSystem } from "../../../../src/quorum/QuorumSystem.ts"
import { getCallPort } from "../../../../src/runtime/client/callFunctions.ts"
import { GroupConfigError } from "../../../../src/runtime/group/errors.ts"
import { getRejection } from "../byzantine/admission.ts"
import type { ConsensusClient } from "../byzantine/join.ts"
import { RejectedError } from "../errors.ts"
import { digestCall, makeKeyedCallId } from "../idempotency.ts"
import { mergeMatching } from "./agreement.ts"
import { type Attempt, type Channel, checkService, type Location, type Reply } from "./channel.ts"
import { SNAPSHOT_MARKER } from "./snapshots.ts"

export interface ByzantineChannelOptions {
  readonly service: string
  readonly keyTtlMs: number
  readonly calls: ConsensusClient
  /** Returns a client that shares the links of `calls`. */
  readonly getClient: () => Promise<ClientsClient>
}

/** A learner trusts only its own quorums. Without learners, f + 1 replicas suffice. */
const TRUSTED = {
  quorum: (system: QuorumSystem) =>
    system.learners === undefined ? system.oneCorrect : system.quorum
}
const SAME_SERVICE = matching(({ service }: { readonly service: string }) => service, TRUSTED)
const SAME_CHANGE = matching((change: Change) => toBinary(ChangeSchema, change), TRUSTED)

export class ByzantineChannel implements Channel {
  /** The consensus client reconnects by itself. */
  readonly isConnected = true
  private readonly options: ByzantineChannelOptions
  private isVerified = false

  constructor(options: ByzantineChannelOptions) {
    this.options = options
  }

  /** Returns the client of the `Clients` service, once the group is known to run this service. */
  private async verify(): Promise<ClientsClient> {
    try {
      const client = await this.options.getClient()
      if (this.isVerified) return client
      const { service } = await Effect.runPromise(client.describe({}, { policy: SAME_SERVICE }))
      checkService(service, this.options.service)
      this.isVerified = true
      return client
    } catch (error) {
      throw explain(error)
    }
  }

  readonly locate = (): Promise<Location> => this.commitNoOp("")

  private async commitNoOp(call: string): Promise<Location> {
    await this.verify()
    const { index, position } = await this.options.calls.run({ call }).catch((error) => {
      throw explain(error)
    })
    return { index: Number(index), position }
  }

  readonly execute = async ({
    id,
    idempotencyKey,
    name,
    input,
    sinceIndex,
    traceparent
  }: Attempt): Promise<Reply> => {
    const { calls, keyTtlMs } = this.options
    const call =
      idempotencyKey === undefined
        ? id + digestCall(name, input)
        : makeKeyedCallId(name, idempotencyKey, input)
    try {
      const reply = await calls.run({
        call,
        name,
        input,
        keyTtlMs,
        traceparent,
        sinceIndex: BigInt(sinceIndex)
      })
      const [{ result, failure, rejection }, index] = [reply, Number(reply.index)]
      if (reply.expired) return { kind: "expired", index }
      // A rejection by the preflight check has no index.
      if (rejection !== undefined) return { kind: "rejected", failure: rejection }
      return failure ? { kind: "failed", index, failure } : { kind: "executed", index, result }
    } catch (error) {
      const reason = getRejection(error)
      if (reason === undefined) throw error
      const problem = "replicas rejected it, but it may still execute after their upgrade"
      return { kind: "unknown", problem: `${problem}: ${reason}` }
    }
  }

  async *openFeed(after: string | undefined, signal: AbortSignal) {
    const client = await this.verify()
    const start =
      after === undefined
        ? {
            case: "resetAt" as const,
            value: BigInt((await this.commitNoOp(SNAPSHOT_MARKER)).index)
          }
        : { case: "after" as const, value: after }
    signal.throwIfAborted()
    // Every member's stream listens for the signal, and Node.js warns about many listeners.
    setMaxListeners(0, signal)
    const { system } = getCallPort(client)
    const everyone = new RankSet(system.size)
    const streams = new Map(
      system.members.map((node, rank) => {
        everyone.add(rank)
        return [node, readUntil(signal, client.changes(node, { start }))]
      })
    )
    yield* mergeMatching(streams, () => SAME_CHANGE.start(system, everyone), signal)
    // Every stream has ended, possibly because the replicas have revoked the client's key.
    this.isVerified = false
  }

  readonly close = (): Promise<void> => this.options.calls.close()
}

/** Returns an iterable that closes the stream when `signal` aborts, even during a read. */
const readUntil = <A>(
  signal: AbortSignal,
  stream: Stream.Stream<A, CallError>
): AsyncIterable<A> => {
  const iterator = Stream.toAsyncIterable(stream)[Symbol.asyncIterator]()
  signal.addEventListener("abort", () => void iterator.return?.(), { once: true })
  return { [Symbol.asyncIterator]: () => iterator }
}

/** Converts the errors that a retry cannot fix to `RejectedError`. */
const explain = (error: unknown): unknown => {
  const isRefused =
    error instanceof CallError && ["unauthenticated", "wrong_group"].includes(error.reason)
  if (!isRefused && !(error instanceof GroupConfigError)) return error
  const code = isRefused ? error.code : "failed_precondition"
  return new RejectedError(`failed to connect: ${error.message}`, code)
}
