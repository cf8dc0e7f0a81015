/**
 * Benchmarks etcd with the same workload as apps/paxos. It uses etcd's Go client, because the
 * Node.js client reaches only a third of that throughput.
 */
import { once } from "node:events"
import { join } from "node:path"
import { buildGoProgram, makeBaselineBench } from "./baselineBench.ts"

const makeEtcdBench = (description: string, extraArgs: ReadonlyArray<string>) =>
  makeBaselineBench({
    description,
    extraArgs,
    name: "etcd",
    serve: async ({ addresses, start, directory }) => {
      const server = buildGoProgram("etcd/server")
      const peers = addresses.map(
        (address) => `http://${address.replace("127.0.0.1", "127.0.0.2")}`
      )
      const cluster = peers.map((url, i) => `${i + 1}=${url}`).join()
      const members = addresses.map((address, i) => {
        const [clientUrl, peer] = [`http://${address}`, peers[i]!]
        const options = {
          name: `${i + 1}`,
          "data-dir": join(directory, `etcd-${i + 1}`),
          "listen-client-urls": clientUrl,
          "advertise-client-urls": clientUrl,
          "listen-peer-urls": peer,
          "initial-advertise-peer-urls": peer,
          "initial-cluster": cluster,
          // etcd retains old revisions, so large values would fill its 2 GB quota in a minute.
          "quota-backend-bytes": `${2 ** 33}`,
          "log-level": "error"
        }
        return start(
          ...server,
          ...Object.entries(options).map(([name, value]) => `--${name}=${value}`)
        )
      })
      await Promise.all(members.map((member) => once(member, "spawn")))
      return members
    }
  })

export const etcd = makeEtcdBench("Durable etcd puts", [])
export const etcdIdle = makeEtcdBench("CPU and memory of an idle etcd cluster", ["idle"])
