/** The benchmarks by name. They load lazily, so that a process imports only the one it runs. */
import type { Bench } from "./types.ts"

const loaders: { readonly [name: string]: () => Promise<Bench> } = {
  "quorum-call": async () => (await import("../workloads/quorumCall.ts")).quorumCall,
  "all-to-all": async () => (await import("../workloads/allToAll.ts")).allToAll,
  paxos: async () => (await import("../workloads/paxos.ts")).paxos,
  "paxos-leader": async () => (await import("../workloads/paxos.ts")).paxosLeader,
  idle: async () => (await import("../workloads/paxos.ts")).idle,
  "simple-paxos": async () => (await import("../workloads/simplePaxos.ts")).simplePaxos,
  etcd: async () => (await import("../peers/etcd.ts")).etcd,
  "etcd-idle": async () => (await import("../peers/etcd.ts")).etcdIdle,
  bus: async () => (await import("../workloads/bus.ts")).bus,
  nats: async () => (await import("../peers/nats.ts")).nats,
  bftsmart: async () => (await import("../peers/bftsmart.ts")).bftsmart,
  "classic-paxos": async () =>
    (await import("../peers/externalPrograms.ts")).swiftPaxosBenches["classic-paxos"],
  n2paxos: async () => (await import("../peers/externalPrograms.ts")).swiftPaxosBenches.n2paxos,
  epaxos: async () => (await import("../peers/externalPrograms.ts")).swiftPaxosBenches.epaxos,
  "relab-hotstuff": async () => (await import("../peers/externalPrograms.ts")).relabHotstuff,
  gorums: async () => (await import("../peers/gorums.ts")).gorums,
  "gorums-paxos": async () => (await import("../peers/gorumsPaxos.ts")).gorumsPaxos,
  "baseline-paxos": async () => (await import("../baselines/bareSockets.ts")).baselinePaxos,
  pbft: async () => (await import("../workloads/pbft.ts")).pbft,
  hotstuff: async () => (await import("../workloads/payloads.ts")).hotstuff,
  simplex: async () => (await import("../workloads/payloads.ts")).simplex,
  mysticeti: async () => (await import("../workloads/payloads.ts")).mysticeti,
  avid: async () => (await import("../workloads/payloads.ts")).avid,
  hetpaxos: async () => (await import("../workloads/hetpaxos.ts")).hetpaxos,
  link: async () => (await import("../micro/link.ts")).link,
  engine: async () => (await import("../micro/engine.ts")).engine
}

export const BENCH_NAMES: ReadonlyArray<string> = Object.keys(loaders)

/** Returns whether a benchmark argument is the path of a program rather than a built-in name. */
export const isFile = (name: string): boolean => /\.[jt]s$/.test(name)

export const loadBench = async (name: string): Promise<Bench> => {
  if (isFile(name)) return (await import("./program.ts")).loadProgram(name)
  const load = loaders[name]
  if (load === undefined)
    throw new Error(`unknown benchmark "${name}": expected one of ${BENCH_NAMES.join(", ")}`)
  return load()
}
