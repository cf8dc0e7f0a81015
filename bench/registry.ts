/** The benchmarks by name. Each is loaded when it runs, so that its imports do not slow others. */
import type { Bench } from "./Bench.ts"

const loaders: { readonly [name: string]: () => Promise<Bench> } = {
  unary: async () => (await import("./unary.ts")).unary,
  "quorum-call": async () => (await import("./quorumCall.ts")).quorumCall,
  "hedged-call": async () => (await import("./quorumCall.ts")).hedgedCall,
  "all-to-all": async () => (await import("./allToAll.ts")).allToAll,
  "crash-broadcast": async () => (await import("./allToAll.ts")).crashBroadcast,
  "untyped-broadcast": async () => (await import("./ablations.ts")).untyped,
  paxos: async () => (await import("./paxos.ts")).paxos,
  "paxos-leader": async () => (await import("./paxos.ts")).paxosLeader,
  "paxos-call": async () => (await import("./paxos.ts")).paxosCall,
  "paxos-no-sessions": async () => (await import("./ablations.ts")).noSessions,
  idle: async () => (await import("./paxos.ts")).idle,
  "simple-paxos": async () => (await import("./simplePaxos.ts")).simplePaxos,
  etcd: async () => (await import("./etcd.ts")).etcd,
  "etcd-idle": async () => (await import("./etcd.ts")).etcdIdle,
  bus: async () => (await import("./bus.ts")).bus,
  "bus-delivery": async () => (await import("./bus.ts")).busDelivery,
  nats: async () => (await import("./nats.ts")).nats,
  "nats-delivery": async () => (await import("./nats.ts")).natsDelivery,
  bftsmart: async () => (await import("./bftsmart.ts")).bftsmart,
  "classic-paxos": async () => (await import("./outsidePeers.ts")).swiftPaxosPeers["classic-paxos"],
  n2paxos: async () => (await import("./outsidePeers.ts")).swiftPaxosPeers.n2paxos,
  epaxos: async () => (await import("./outsidePeers.ts")).swiftPaxosPeers.epaxos,
  "relab-hotstuff": async () => (await import("./outsidePeers.ts")).relabHotstuff,
  gorums: async () => (await import("./gorums.ts")).gorums,
  "gorums-paxos": async () => (await import("./gorumsPaxos.ts")).gorumsPaxos,
  "floor-call": async () => (await import("./floors.ts")).floors["floor-call"],
  "floor-broadcast": async () => (await import("./floors.ts")).floors["floor-broadcast"],
  "floor-paxos": async () => (await import("./floors.ts")).floors["floor-paxos"],
  "floor-pbft": async () => (await import("./floors.ts")).floors["floor-pbft"],
  pbft: async () => (await import("./pbft.ts")).pbft,
  "pbft-unsigned": async () => (await import("./ablations.ts")).unsigned,
  hetpaxos: async () => (await import("./hetpaxos.ts")).hetpaxos,
  "hetpaxos-rules": async () => (await import("./hetpaxos.ts")).hetpaxosRules,
  link: async () => (await import("./link.ts")).link,
  raw: async () => (await import("./raw.ts")).raw,
  engine: async () => (await import("./engine.ts")).engine,
  proofs: async () => (await import("./proofs.ts")).proofs,
  observe: async () => (await import("./observe.ts")).observe
}

export const NAMES: ReadonlyArray<string> = Object.keys(loaders)

/** In place of a name: the file of a program. */
export const isFile = (name: string): boolean => /\.[jt]s$/.test(name)

export const loadBench = async (name: string): Promise<Bench> => {
  if (isFile(name)) return (await import("./program.ts")).loadProgram(name)
  const load = loaders[name]
  if (load === undefined) throw new Error(`no benchmark is called "${name}"`)
  return load()
}
