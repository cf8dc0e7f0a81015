/** A cluster that runs the key-value store in the test's own process. */
import { Stream } from "effect"
import * as Kv from "quorate/paxos/kv"
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { runRecover } from "../cli.ts"
import { LONG_TIMEOUT } from "../eventually.ts"
import { setUpCluster } from "./cluster.ts"

/** The definition of `quorate-kv serve`, whose processes can therefore use the same volumes. */
export const KV_CLUSTER = { name: "kv", faults: "crash", durable: true } as const

export type StoreCluster = Awaited<ReturnType<typeof setUpStore>>

/** Extends {@link setUpCluster}. It has no secret by default, because deriving a key is slow. */
export const setUpStore = async (machines: number, secret = "") => {
  const cluster = await setUpCluster(ReplicatedStore, KV_CLUSTER, machines, secret)
  const connect = async (size: number) => {
    const { runPromise } = await cluster.connect(Paxos.layer, size)
    return {
      put: (key: string) => runPromise(Kv.submit(Kv.put(key, ""), LONG_TIMEOUT)),
      listKeys: async () => {
        const pages = Kv.readPages({}, (command: Kv.CommandInit) => Kv.read(command, LONG_TIMEOUT))
        const results = await runPromise(Stream.runCollect(pages))
        const items = results.flatMap(({ responses }) => responses[0]!.items)
        return items.map(({ key }) => Buffer.from(key).toString())
      }
    }
  }
  /** Runs `quorate recover` on two paths relative to `root`. */
  const recover = (dataDir: string, out: string, ...flags: Array<string>) =>
    runRecover(["--data-dir", cluster.path(dataDir), "--out", cluster.path(out), ...flags])
  /** Returns the state that `quorate status` reports for the node at a position. */
  const getState = async (id: number): Promise<string> => {
    const address = cluster.addresses[id - 1]!
    const { nodes } = JSON.parse((await cluster.quorate(machines, "status", "--json")).stdout)
    return nodes.find((node: { address: string }) => node.address === address).state
  }
  return { ...cluster, connect, recover, getState }
}
