/**
 * Guards against performance regressions by counting work in virtual time. Unlike a duration, a
 * count does not depend on the machine. If a change lowers one, lower its budget too.
 */
import { expect, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { defineSystem } from "quorate/bench"
import { type ProtocolSystem, resolveAt } from "../../bench/harness/experiment.ts"
import { getTuning } from "../../bench/harness/plan.ts"
import { bracha } from "../../bench/workloads/bracha.ts"
import { pbftStore } from "../../bench/workloads/consensus.ts"
import { paxos } from "../../bench/workloads/paxos.ts"
import { quorumCall } from "../../bench/workloads/quorumCall.ts"
import { Approval } from "../../examples/approval/approval.ts"
import { ApprovalService } from "../../examples/approval/gen/approval/v1/approval_quorate.ts"
import { Ledger, Sanctions } from "../../examples/approval/services.ts"
import { Prng } from "../../src/base/prng.ts"
import type { CoreOptions } from "../../src/server/node.ts"
import { Wal } from "../../src/server/wal/wal.ts"
import { measure } from "../../src/testing/measure.ts"
import { SimDisk } from "../../src/testing/simulator/replica/simDisk.ts"
import type { VirtualTime } from "../../src/testing/simulator/time/virtualTime.ts"
import type { Keyring } from "../../src/wire/signedBytes.ts"

const approval = defineSystem({
  service: ApprovalService,
  protocol: Approval,
  group: { faults: "byzantine" },
  layer: Layer.merge(
    Layer.succeed(Sanctions, { isClear: () => Effect.succeed(true) }),
    Layer.succeed(Ledger, { book: () => Effect.void })
  ),
  call: ApprovalService.use(({ submit }) => submit({ payee: "ann", cents: 100 }))
})

const ZERO = { calls: 0, syncs: 0, signatures: 0, loggedBytes: 0 }
type Totals = typeof ZERO

const openWal = ({ self, limits }: CoreOptions, time: VirtualTime, totals: Totals): Wal => {
  const timing = { syncMsMax: 0, slowPerMille: 0, slowMsMax: 0 }
  const disk = new SimDisk(time, new Prng(1), timing).mount()
  const append: typeof disk.append = (name, chunks, done) => {
    totals.syncs++
    for (const { length } of chunks) totals.loggedBytes += length
    disk.append(name, chunks, done)
  }
  const identity = { init: true, storeId: new Uint8Array(16).fill(self), owner: `${self}` }
  return Wal.open({ disk: { ...disk, append }, limits, ...identity }) as Wal
}

const countSignatures = ({ signer, verifier, ...keyring }: Keyring, totals: Totals): Keyring => {
  const count = <A>(signatures: number, result: A): A => {
    totals.signatures += signatures
    return result
  }
  return {
    ...keyring,
    signer: { ...signer, sign: (message) => count(1, signer.sign(message)) },
    verifier: {
      verify: (jobs, done) => count(jobs.length, verifier.verify(jobs, done)),
      verifySync: (job) => count(1, verifier.verifySync(job))
    }
  }
}

const SYSTEMS = {
  "quorum call": { system: quorumCall, nodes: 3, isDurable: false },
  broadcast: { system: bracha, nodes: 4, isDurable: false },
  approval: { system: approval, nodes: 4, isDurable: true },
  "Multi-Paxos put": { system: paxos, nodes: 3, isDurable: true },
  "PBFT put": { system: pbftStore, nodes: 4, isDurable: true }
}

/** Returns the work of all nodes for one call. Frames and signatures count at both ends. */
const countWork = (name: keyof typeof SYSTEMS, inflight: number) => {
  const { system, nodes, isDurable } = SYSTEMS[name]
  const { protocol, call, group, layer = Layer.empty } = system as ProtocolSystem
  const point = { system: name, nodes, payloadBytes: 16, fault: "none", ...getTuning({}) } as const
  const totals = { ...ZERO }
  let isFirst = true
  const counted = Effect.map(resolveAt(call, point), () => {
    // The first call waits for the nodes to start and to elect a leader.
    Object.assign(totals, isFirst ? ZERO : { calls: totals.calls + 1 })
    isFirst = false
  })
  return measure(resolveAt(protocol, point), counted, {
    nodes,
    inflight,
    ...(group?.faults && { model: group.faults }),
    // The charged time is then the number of frames.
    costUs: { message: 0, frame: 1 },
    sites: { names: ["all"], roundTripMs: [[4]] },
    awaitsFirstCall: true,
    warmupSeconds: 0.02,
    seconds: 0.2,
    decorateCore: (options, time) => ({
      ...options,
      wal: isDurable ? openWal(options, time, totals) : undefined,
      keyring: options.keyring && countSignatures(options.keyring, totals)
    })
  }).pipe(
    Effect.map(({ chargedUsPerOp }) => {
      const { calls, syncs, signatures, loggedBytes } = totals
      return [chargedUsPerOp, syncs / calls, signatures / calls, loggedBytes / calls]
    }),
    Effect.provide(layer as Layer.Layer<any>)
  )
}

const COUNTS = ["frames", "syncs", "signatures", "logged bytes"]
/** A budget may be this much too high before it stops guarding anything. */
const SLACK = 1.25

it.effect.each<[name: keyof typeof SYSTEMS, inflight: number, budgets: ReadonlyArray<number>]>([
  ["quorum call", 1, [6.4, 0, 0, 0]],
  ["broadcast", 1, [62, 0, 0, 0]],
  ["approval", 1, [62, 16.5, 0, 3_150]],
  ["Multi-Paxos put", 1, [11.8, 3.6, 0, 1_180]],
  ["Multi-Paxos put", 20, [0.6, 0.18, 0, 185]],
  ["PBFT put", 1, [66, 9.1, 20.5, 4_300]],
  ["PBFT put", 20, [3.3, 0.46, 1.03, 370]]
])("each %s with %i in flight stays within its budgets", ([name, inflight, budgets]) =>
  Effect.map(countWork(name, inflight), (counts) => {
    for (const [at, count] of counts.entries()) {
      expect.soft(count, COUNTS[at]).toBeLessThanOrEqual(budgets[at]!)
      expect.soft(SLACK * count, COUNTS[at]).toBeGreaterThanOrEqual(budgets[at]!)
    }
  })
)
