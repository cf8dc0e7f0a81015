/** A `ProcessGroup` of `quorate-kv serve` replicas, with clients in the test's process. */

import { Layer } from "effect"
import { Quorum, StateMachine } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { submit } from "../../../apps/paxos/kv/client.ts"
import { compareAndSet, del, get, put } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { type Result, Result_Outcome, Store } from "../../../gen/paxos/v1/store_pb.ts"
import { KV, type NodeCommand, ProcessGroup, type ProcessGroupOptions } from "./processGroup.ts"

/** The call deadline, which outlasts any outage in these tests. */
const CALL_MS_MAX = 300_000

export class PaxosCluster extends ProcessGroup {
  static override make(options: ProcessGroupOptions = {}): Promise<PaxosCluster> {
    const config = typeof options.keys === "function" ? {} : { group: "paxos-kv", durable: true }
    return new PaxosCluster().create({ program: KV, ...config, ...options })
  }

  protected override getCommand(id: number, flags: ReadonlyArray<string>): NodeCommand {
    return { args: ["serve", ...this.getNodeFlags(id, flags)] }
  }

  /** Creates an HTTP/2 client in this process. */
  client(options?: NodeGroup.FileOptions): Client {
    const layer = Paxos.layer.pipe(Layer.provide(NodeGroup.layerFile(this.groupFile, options)))
    const runtime = this.makeRuntime(layer)
    return {
      execute: async (line) => {
        const call = submit(parseCommand(line), { timeout: CALL_MS_MAX })
        return formatResult(await runtime.runPromise(call))
      },
      everywhere: async (line) => {
        const request = encodeCommand(parseCommand(line))
        const call = Paxos.use((paxos) =>
          paxos.submit(request, { policy: Quorum.all(), timeout: CALL_MS_MAX })
        )
        const votes = await runtime.runPromise(call)
        return votes.map(({ message }) =>
          formatResult(StateMachine.decodeResult(Store.method.execute, message))
        )
      }
    }
  }
}

/** Reads from a node's metrics port how many snapshot chunks it has fetched since it started. */
export const countFetchedChunks = async (metrics: number): Promise<number> => {
  const text = await (await fetch(`http://127.0.0.1:${metrics}/metrics`)).text()
  return Number(
    /^quorate_node_state_transfer_events_total\{.*type="chunks".*\} (\d+)$/m.exec(text)![1]
  )
}

export interface Client {
  /** Executes `put`, `get`, `del` or `cas`, and returns the value, "ok" or "conflict". */
  readonly execute: (line: string) => Promise<string>
  /** Like `execute`, but waits for all replicas and returns the result from each. */
  readonly everywhere: (line: string) => Promise<ReadonlyArray<string>>
}

const COMMANDS: { readonly [verb: string]: (...data: Array<any>) => object } = {
  put,
  get,
  del,
  cas: compareAndSet
}
const parseCommand = (line: string): object => {
  const [verb, ...data] = line.split(" ")
  return COMMANDS[verb!]!(...data)
}

const formatResult = ({ outcome, responses }: Result): string => {
  if (outcome !== Result_Outcome.OK) return "conflict"
  const item = responses[0]?.items[0]
  return item === undefined ? "ok" : Buffer.from(item.value).toString()
}
