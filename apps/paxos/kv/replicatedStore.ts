/** The key-value store, replicated with Multi-Paxos. */
import * as Result from "effect/Result"
import { StateMachine } from "quorate"
import { Replica } from "quorate/runtime"
import { Paxos } from "../../../gen/paxos/v1/paxos_pb.ts"
import { Store } from "../../../gen/paxos/v1/store_pb.ts"
import { type PaxosOptions, paxos } from "../protocol.ts"
import { selectResult } from "./client.ts"
import type { CommandInit } from "./commands.ts"
import { store } from "./store.ts"

/** Every write changes the revision in a read's replies, so the node must select one of them. */
export const replicate = (stateMachine: StateMachine.StateMachine, options?: PaxosOptions) =>
  Replica.combine(paxos(stateMachine, options), Paxos.method.read, (replies) => {
    const decoded = replies.map(({ message }) =>
      Result.try(() => StateMachine.decodeResult(Store.method.query, message))
    )
    // The error of an invalid command must reach the client.
    const failed = decoded.findIndex(Result.isFailure)
    if (failed >= 0) return replies[failed]!.message
    const results = decoded.map(Result.getOrThrow)
    return replies[results.indexOf(selectResult(results))]!.message
  })

export const ReplicatedStore = replicate(store)

/**
 * Encodes a command as a `Paxos` request. For typed clients, see client.ts.
 *
 * @param method "execute" for `Submit`, and "query" for `Read`
 */
export const encodeCommand = (command: CommandInit, method: "execute" | "query" = "execute") =>
  StateMachine.encodeCall(Store.method[method], command)
