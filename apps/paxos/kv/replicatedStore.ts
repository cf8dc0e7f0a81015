/** The key-value store, replicated with Multi-Paxos. */
import { StateMachine } from "quorate"
import { Replica } from "quorate/runtime"
import { Paxos } from "../../../gen/paxos/v1/paxos_pb.ts"
import { paxos } from "../protocol.ts"
import { selectResult } from "./client.ts"
import type { CommandInit } from "./commands.ts"
import { store } from "./store.ts"

/** Every write changes the revision in a read's replies, so the node must select one of them. */
export const replicate = (stateMachine: typeof store) =>
  Replica.combine(paxos(stateMachine), Paxos.method.read, (replies) => {
    const results = replies.map(({ message }) => StateMachine.decodeResult(store, message))
    return replies[results.indexOf(selectResult(results))]!.message
  })

export const ReplicatedStore = replicate(store)

/** Encodes a command as a `Paxos` request. For typed clients, see client.ts. */
export const encodeCommand = (command: CommandInit) => StateMachine.encodeOperation(store, command)
