/** The key-value store as a group replicates it. */
import { StateMachine } from "quorate"
import { paxos } from "../protocol.ts"
import type { CommandInit } from "./commands.ts"
import { store } from "./store.ts"

export const ReplicatedStore = paxos(store)

/** The request of a command: see the clients in client.ts. */
export const encodeCommand = (command: CommandInit) => StateMachine.encodeOperation(store, command)
