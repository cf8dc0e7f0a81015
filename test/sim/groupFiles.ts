/**
 * A group file is the JSON configuration of a cluster. This module maps every group file in the
 * repository to the protocol and the clients that run on it, for `npm run sim -- --group`. The
 * simulator reads the files themselves, so it always tests the settings that users get.
 *
 * Invariant: every group file outside test/ has an entry, unless it admits only mounted routes,
 * which the simulator lacks (test/simulation/groupFiles.test.ts).
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { type GroupConfig, StateMachine } from "quorate"
import { linearizable, Models, operation } from "quorate/testing"
import { makeLocalGroup } from "../../apps/paxos/kv/cli/localGroup.ts"
import { makeWorker } from "../../examples/allreduce/worker.ts"
import { BenOrNode } from "../../examples/ben-or/benOr.ts"
import { publish, subscribe } from "../../examples/bus/bus.ts"
import { Bus } from "../../examples/bus/gen/bus/v1/bus_pb.ts"
import { BusNode } from "../../examples/bus/node.ts"
import { listModel, makeBusWorkload } from "../../examples/bus/workload.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import { read, write } from "../../examples/register/register.ts"
import { run as prompt } from "../../examples/storage/commands.ts"
import { StorageNode } from "../../examples/storage/node.ts"
import { loadGroupOptions, type Property, toPrograms } from "../../src/testing/internal.ts"
import { RUNS, type SimulatedProtocol } from "./protocols.ts"
import { makeTrainingClient, matchesLocalTraining, SMALL_MODEL } from "./training.ts"

/** A protocol and its clients. The group file supplies the nodes and the fault model. */
type Workload = Omit<SimulatedProtocol, "nodes" | "model" | "calls"> & Partial<SimulatedProtocol>

interface ShippedGroup {
  readonly workload: Workload
  /** The file's contents, if a command generates the file. Otherwise, the key is its path. */
  readonly generated?: GroupConfig
}

const guarantees = { totality: "decisions", quorums: false } as const
const isLinearizableRegister: Property = (run) => linearizable(run.operations, Models.register(""))

const worker = makeWorker(SMALL_MODEL)

const allReduce: Workload = {
  spec: worker.spec,
  guarantees,
  programs: toPrograms(worker, [makeTrainingClient(SMALL_MODEL, 6)]),
  // The coordinator must survive, so that every run has final weights to check.
  without: ["clientCrash"],
  property: matchesLocalTraining
}

const benOr: Workload = {
  spec: BenOrNode.spec,
  guarantees,
  calls: { agree: [{ yes: [1, 2] }, { yes: [2, 3, 5] }, { yes: [] }] },
  property: (run) => [
    run.agreement("agree", (reply) => (reply as { yes: boolean }).yes),
    run.replied("agree", 1)
  ]
}

const bus: Workload = {
  spec: BusNode.spec,
  recoveryBound: RUNS["paxos"]!.recoveryBound!,
  // The simulator's generated clients also send this request, outside the recorded history. It only
  // reads, so it cannot affect the linearizability check.
  calls: { submit: [StateMachine.encodeCall(Bus.method.poll, { topic: "news" })] },
  guarantees: { totality: false, quorums: false },
  programs: toPrograms(BusNode, makeBusWorkload({ publish, subscribe })),
  // Subscribers wait for a fixed number of events, so the publishers must not crash.
  without: ["clientCrash"],
  property: (run) => linearizable(run.operations, listModel)
}

const writer = (name: string) =>
  Effect.forEach([1, 2, 3, 4], (i) => operation("write", `${name}${i}`, write(`${name}${i}`)))
const reader = Effect.repeat(operation("read", null, read), { times: 7 })

const register: Workload = {
  spec: RegisterNode.spec,
  guarantees,
  programs: toPrograms(RegisterNode, [writer("a"), writer("b"), reader, reader]),
  property: isLinearizableRegister
}

/** The storage example supports one writer per key, so each client writes and reads its own key. */
const storageUser = (key: string) =>
  Effect.forEach(["1", "2", "3", "4"], (value) => {
    const written = Stream.runDrain(prompt(`write ${key} ${value}`))
    const found = Stream.mkString(prompt(`read ${key}`)).pipe(
      Effect.map((line) => / = (\w+)/.exec(line)?.[1] ?? null)
    )
    return Effect.all([
      operation("put", { key, value }, written),
      Effect.sleep(300),
      operation("get", { key }, found)
    ])
  })

const storage: Workload = {
  spec: StorageNode.spec,
  guarantees,
  programs: toPrograms(StorageNode, ["a", "b", "c"].map(storageUser)),
  property: (run) => linearizable(run.operations, Models.map())
}

/** `quorate keygen --nodes 4 --durable` writes this file with random keys. */
const pbftFile: GroupConfig = {
  group: "pbft",
  faults: "byzantine",
  durable: true,
  security: "encrypted",
  clients: ["5".repeat(64)],
  nodes: [1, 2, 3, 4].map((id) => ({ id, address: `127.0.0.1:700${id}`, key: `${id}`.repeat(64) }))
}

/** Paths are relative to the repository's root, where npm runs its scripts. */
export const GROUP_FILES: { readonly [name: string]: ShippedGroup } = {
  // The file guarantees agreement only while nodes 2, 3 and 4 are correct.
  "apps/hetpaxos/payments.json": { workload: { ...RUNS["hetpaxos"]!, byzantine: [1, 5] } },
  "apps/paxos/flexible.json": { workload: RUNS["paxos"]! },
  "apps/paxos/group.json": { workload: RUNS["paxos"]! },
  "examples/allreduce/group.json": { workload: allReduce },
  "examples/avid/group.json": { workload: RUNS["avid"]! },
  "examples/ben-or/group.json": { workload: benOr },
  "examples/binary-agreement/group.json": { workload: RUNS["binary-agreement"]! },
  "examples/bus/group.json": { workload: bus },
  "examples/mysticeti/group.json": { workload: RUNS["mysticeti"]! },
  "examples/register/group.json": { workload: register },
  // `npm create quorate` copies this file into new protocol projects.
  "apps/reliable-broadcast/group.json": { workload: RUNS["reliable-broadcast"]! },
  "examples/simplex/group.json": { workload: RUNS["simplex"]! },
  "examples/storage/group.json": { workload: storage },
  "examples/tendermint/group.json": { workload: RUNS["tendermint"]! },
  "generated:pbft": { workload: RUNS["pbft"]!, generated: pbftFile },
  "generated:quorate-kv": {
    workload: RUNS["paxos"]!,
    generated: makeLocalGroup([7001, 7002, 7003])
  }
}

/**
 * Returns the simulation of a group file.
 * @param name a key of {@link GROUP_FILES}. If `protocol` is given, the path of any group file
 * @param protocol a key of `RUNS`. Default: the workload that ships with the file
 */
export const loadSimulation = (name: string, protocol?: string): SimulatedProtocol => {
  const shipped = GROUP_FILES[name]
  const workload = protocol === undefined ? shipped!.workload : RUNS[protocol]!
  return { calls: {}, ...workload, ...loadGroupOptions(shipped?.generated ?? name) }
}
