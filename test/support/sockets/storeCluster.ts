/** A cluster that runs the key-value store in the test's own process. */
import { Stream } from "effect"
import * as Kv from "quorate/paxos/kv"
import { expect } from "vitest"
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { runRecover } from "../cli.ts"
import { eventually, LONG_TIMEOUT } from "../eventually.ts"
import { setUpCluster } from "./cluster.ts"

/** The definition of `quorate-kv serve`, whose processes can therefore use the same volumes. */
export const KV_CLUSTER = { name: "kv", faults: "crash", durable: true } as const

const STATUS_INTERVAL_MS = 100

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
  /** Waits until the cluster has `count` members, all of which are ready. */
  const waitForMembers = (count: number) =>
    eventually(async () => {
      const { stdout } = await cluster.quorate(count, "status", "--json")
      expect(JSON.parse(stdout).nodes).toMatchObject(Array(count).fill({ state: "ready" }))
    }, STATUS_INTERVAL_MS)
  return { ...cluster, connectLayer: cluster.connect, connect, recover, getState, waitForMembers }
}

/** Writes distinct keys concurrently until `stop`, which rejects if any write has failed. */
export const startWriters = ({ put }: { readonly put: (key: string) => Promise<unknown> }) => {
  const acknowledged: Array<string> = []
  let isStopped = false
  const writers = Promise.all(
    ["a", "b", "c"].map(async (writer) => {
      for (let i = 0; !isStopped; i++) {
        await put(`${writer}${i}`)
        acknowledged.push(`${writer}${i}`)
      }
    })
  )
  return {
    acknowledged,
    waitForProgress: () => {
      const before = acknowledged.length
      return Promise.race([writers, eventually(() => acknowledged.length > before + 20)])
    },
    stop: () => {
      isStopped = true
      return writers
    }
  }
}
