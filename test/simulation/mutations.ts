/** Decorators that inject bugs into a node, and helpers that simulation tests share. */

import type { NodeId } from "../../src/base/NodeId.ts"
import type { QuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import type { Quorum } from "../../src/quorum/quorumPredicate.ts"
import type { EndpointChannel } from "../../src/server/endpoint.ts"
import type { Engine } from "../../src/server/engine/engine.ts"
import type { Input } from "../../src/server/engine/types/input.ts"
import type { Output } from "../../src/server/engine/types/output.ts"
import {
  type ReplicaDecorator,
  type SimulateOptions,
  type SimulationRun,
  simulate
} from "../../src/testing/internal.ts"
import { makeHello, type PortFactory } from "../../src/testing/simulator/network/endpoints.ts"
import { encodeMessage } from "../../src/wire/envelope.ts"

type Step = (input: Input) => ReadonlyArray<Output>

/** Replaces methods of an engine. */
export const overrideEngine = (engine: Engine, changed: Partial<Engine>): Engine =>
  Object.assign(Object.create(engine) as Engine, changed)

/** Returns a decorator that wraps an engine's `step` method. */
export const wrapStep = (change: (step: Step) => Step): NonNullable<ReplicaDecorator["engine"]> => {
  return (engine: Engine) => {
    const step = change((input) => engine.step(input))
    return overrideEngine(engine, { step })
  }
}

const oneShort = (quorum: Quorum): Quorum => ({
  name: quorum.name,
  sizeMin: quorum.sizeMin - 1,
  has: (set) => set.count >= quorum.sizeMin - 1
})

/** A node whose quorums are one member short. */
export const quorumOneShort: ReplicaDecorator = {
  system: (system: QuorumSystem, _node: NodeId) => {
    const quorum = oneShort(system.quorum)
    return { ...system, quorum, named: () => quorum }
  }
}

/** A node that sends messages before its records are durable. */
export const replyBeforeDurable: ReplicaDecorator = {
  engine: wrapStep((step) => (input) => {
    const [first, ...rest] = step(input)
    if (first === undefined) return []
    return first.kind === "store" ? [...rest, first] : [first, ...rest]
  })
}

/** A node that skips entries of the given kind during WAL replay. */
export const skipOnReplay = (
  kind: "phase" | "final" | "decided" | "expiryWatermark" | "stored" | "heard"
): ReplicaDecorator => ({
  engine: wrapStep((step) => (input) => {
    if (input.kind !== "replay") return step(input)
    const entries = input.record.entries.filter((entry) => entry.kind !== kind)
    return step({ ...input, record: { entries } })
  })
})

/** A node that does not retransmit its messages after a reconnect. */
export const ignoresRetransmits: ReplicaDecorator = {
  engine: wrapStep((step) => (input) => {
    if (input.kind !== "message" || input.message.kind !== "retransmit") return step(input)
    return step({ ...input, message: { kind: "retransmit", sequence: Number.MAX_SAFE_INTEGER } })
  })
}

/** A node whose state machine does not deduplicate calls that are decided twice. */
export const reexecutesCalls: NonNullable<ReplicaDecorator["engine"]> = (engine) => {
  for (const machine of engine.state.machines.values()) {
    const { finish } = machine
    Object.assign(machine, { isDuplicate: () => false })
    // Hide the duplicate from the assertion in `finish` too, so that a checker has to find it.
    machine.finish = (run, result) => {
      machine.replyCache.canExecute = () => true
      const outcome = finish.call(machine, run, result)
      Reflect.deleteProperty(machine.replyCache, "canExecute")
      return outcome
    }
  }
  return engine
}

/** Runs `seeds` consecutive seeds from 1, and returns the first run that fails. */
export const findFirstFailure = (
  options: Omit<SimulateOptions, "seed">,
  seeds: number,
  expected = /./
): SimulationRun | undefined => {
  for (let seed = 1; seed <= seeds; seed++) {
    const run = simulate({ ...options, seed })
    if (expected.test(run.failure ?? "")) return run
  }
  return undefined
}

/** Returns a network endpoint that records the events of its channels in `events`. */
export const makeRecordingPort = (node: NodeId, events: Array<string>): PortFactory => {
  const open = new Map<NodeId, EndpointChannel>()
  return () => ({
    hello: () => makeHello(node),
    check: () => undefined,
    onOpen: (channel, { node: peer }) => {
      open.get(peer)?.close({ code: "replaced", detail: "there is a newer one" })
      open.set(peer, channel)
      events.push(`open ${peer}`)
    },
    receive: (channel, message) => {
      channel.release()
      events.push(String((message as { readonly sequence: number }).sequence))
    },
    onClose: (channel) => {
      const peer = channel.peerHello?.node ?? 0
      if (open.get(peer) !== channel) return
      open.delete(peer)
      events.push(`close ${peer}`)
    }
  })
}

/** Encodes a peer message that carries only a sequence number. */
export const encodeNumbered = (sequence: number): Uint8Array =>
  encodeMessage({ kind: "retransmit", sequence })

/** A node that applies each decision immediately, without waiting for the durability barrier. */
export const applyBeforeDurable: ReplicaDecorator = {
  engine: wrapStep(
    (step) => (input) =>
      [...step(input)].flatMap((output) =>
        output.kind === "barrier" && "atMs" in input
          ? [...step({ kind: "durable", atMs: input.atMs, token: output.token })]
          : [output]
      )
  )
}
