/** The benchmarks by name. They load lazily, so that a process imports only the one it runs. */
import type { Bench } from "./types.ts"

const loaders: { readonly [name: string]: () => Promise<Bench> } = {
  unary: async () => (await import("../baselines/unary.ts")).unary,
  "quorum-call": async () => (await import("../workloads/quorumCall.ts")).quorumCall,
  "hedged-call": async () => (await import("../workloads/quorumCall.ts")).hedgedCall,
  "all-to-all": async () => (await import("../workloads/allToAll.ts")).allToAll,
  "untyped-broadcast": async () => (await import("../workloads/ablations.ts")).untyped,
  paxos: async () => (await import("../workloads/paxos.ts")).paxos,
  "paxos-leader": async () => (await import("../workloads/paxos.ts")).paxosLeader,
  "paxos-call": async () => (await import("../workloads/paxos.ts")).paxosCall,
  "paxos-no-sessions": async () => (await import("../workloads/ablations.ts")).noSessions,
  idle: async () => (await import("../workloads/paxos.ts")).idle,
  "simple-paxos": async () => (await import("../workloads/simplePaxos.ts")).simplePaxos,
  etcd: async () => (await import("../peers/etcd.ts")).etcd,
  "etcd-idle": async () => (await import("../peers/etcd.ts")).etcdIdle,
  bus: async () => (await import("../workloads/bus.ts")).bus,
  "bus-delivery": async () => (await import("../workloads/bus.ts")).busDelivery,
  nats: async () => (await import("../peers/nats.ts")).nats,
  "nats-delivery": async () => (await import("../peers/nats.ts")).natsDelivery,
  bftsmart: async () => (await import("../peers/bftsmart.ts")).bftsmart,
  "classic-paxos": async () =>
    (await import("../peers/externalPrograms.ts")).swiftPaxosBenches["classic-paxos"],
  n2paxos: async () => (await import("../peers/externalPrograms.ts")).swiftPaxosBenches.n2paxos,
  epaxos: async () => (await import("../peers/externalPrograms.ts")).swiftPaxosBenches.epaxos,
  "relab-hotstuff": async () => (await import("../peers/externalPrograms.ts")).relabHotstuff,
  gorums: async () => (await import("../peers/gorums.ts")).gorums,
  "gorums-paxos": async () => (await import("../peers/gorumsPaxos.ts")).gorumsPaxos,
  "baseline-call": async () =>
    (await import("../baselines/bareSockets.ts")).baselines["baseline-call"],
  "baseline-broadcast": async () =>
    (await import("../baselines/bareSockets.ts")).baselines["baseline-broadcast"],
  "baseline-paxos": async () =>
    (await import("../baselines/bareSockets.ts")).baselines["baseline-paxos"],
  "baseline-pbft": async () =>
    (await import("../baselines/bareSockets.ts")).baselines["baseline-pbft"],
  pbft: async () => (await import("../workloads/pbft.ts")).pbft,
  "pbft-unsigned": async () => (await import("../workloads/ablations.ts")).unsigned,
  hotstuff: async () => (await import("../workloads/payloads.ts")).hotstuff,
  simplex: async () => (await import("../workloads/payloads.ts")).simplex,
  mysticeti: async () => (await import("../workloads/payloads.ts")).mysticeti,
  avid: async () => (await import("../workloads/payloads.ts")).avid,
  hetpaxos: async () => (await import("../workloads/hetpaxos.ts")).hetpaxos,
  "hetpaxos-rules": async () => (await import("../workloads/hetpaxos.ts")).hetpaxosRules,
  link: async () => (await import("../micro/link.ts")).link,
  raw: async () => (await import("../baselines/rawHttp2.ts")).raw,
  engine: async () => (await import("../micro/engine.ts")).engine,
  proofs: async () => (await import("../micro/proofs.ts")).proofs,
  telemetry: async () => (await import("../micro/telemetry.ts")).telemetry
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
