/**
 * The simulator's plainest protocol whose messages form a graph, as in DAG-based consensus. In each
 * slot every node sends one message a layer. It names all messages of the layer below that it has.
 */
import { Proof } from "quorate"
import type { SimulateOptions } from "quorate/testing"
import { json } from "./sumProtocol.ts"

type Spec = SimulateOptions["spec"]

const SLOTS = 8
const LAYERS = 4

interface Told {
  readonly slot: number
  readonly layer: number
  /** Names in hexadecimal. */
  readonly refs: ReadonlyArray<string>
  /** Lets a Byzantine node send several messages in one place. */
  readonly text: string
}
/** A signed message as JSON. */
interface Kept extends Pick<Told, "slot" | "layer" | "refs"> {
  readonly author: number
  readonly name: string
  readonly signed: Omit<Proof.SignedMessage, "index" | "lane" | "body" | "signature">
  readonly bytes: { readonly lane: string; readonly body: string; readonly signature: string }
}
/** By slot and name. */
export interface Graph {
  readonly slots: Map<number, Map<string, Kept>>
}

const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")
const bytesOf = (hex: string): Uint8Array => Uint8Array.from(Buffer.from(hex, "hex"))

const keptOf = ({ slot, layer, refs }: Told, proof: Proof.SignedMessage): Kept => {
  const { lane, body, signature, index: _, ...signed } = proof
  const bytes = { lane: hexOf(lane), body: hexOf(body), signature: hexOf(signature) }
  const { author } = signed
  return { slot, layer, refs, author, name: hexOf(Proof.nameOf(proof)), signed, bytes }
}
const signedOf = ({ slot, signed, bytes }: Kept): Proof.SignedMessage => ({
  ...signed,
  index: slot,
  lane: bytesOf(bytes.lane),
  body: bytesOf(bytes.body),
  signature: bytesOf(bytes.signature)
})

/** The next message of a node in a slot, once a quorum has spoken in the layer below. */
const next = (
  slot: number,
  kept: ReadonlyArray<Kept>,
  self: number,
  quorum: number
): Told | undefined => {
  const layer = kept.filter(({ author }) => author === self).length
  const below = kept.filter((it) => it.layer === layer - 1)
  const authors = new Set(below.map(({ author }) => author))
  if (layer === LAYERS || (layer > 0 && authors.size < quorum)) return undefined
  return { slot, layer, refs: below.map(({ name }) => name), text: "" }
}

const shared = { input: json, output: json }

export const Graph: Spec = {
  name: "sim.Graph",
  methods: [
    {
      name: "ask",
      fullName: "sim.Graph/ask",
      call: "multiparty",
      ...shared,
      forwards: ["tell"],
      replies: [],
      handler: ({ call, reply, forward }) => [
        forward.tell({ slot: 1 + (call.index % SLOTS), layer: 0, refs: [], text: "" }),
        reply({})
      ]
    },
    {
      name: "tell",
      fullName: "sim.Graph/tell",
      call: "phase",
      ...shared,
      forwards: [],
      replies: [],
      signed: true,
      handler: {
        lane: "slots",
        index: (m: Told) => m.slot,
        round: (m: Told) => m.layer,
        refs: (m: Told) => m.refs.map(bytesOf),
        each: ({ message, proof, store }) => store(keptOf(message, proof))
      }
    }
  ],
  stateful: {
    state: (): Graph => ({ slots: new Map() }),
    record: json,
    evolve: ({ slots }: Graph, it: Kept) => {
      const kept = slots.get(it.slot) ?? new Map<string, Kept>()
      if (it.refs.some((name) => !kept.has(name)))
        throw new Error(`node ${it.author} names a message that has not come`)
      slots.set(it.slot, kept.set(it.name, it))
    },
    named: ({ state, index, name }) => {
      const kept = (state as Graph).slots.get(index)?.get(hexOf(name))
      return kept && signedOf(kept)
    },
    // The slots never finish, so a node needs their messages for ever.
    lanes: { slots: { window: SLOTS, rounds: LAYERS, finishBelow: true } },
    turnEnd: ({ state, self, system, forward }) =>
      [...(state as Graph).slots].flatMap(([slot, kept]) => {
        const message = next(slot, [...kept.values()], self, system.quorum.needed)
        return message === undefined ? [] : [forward.tell(message)]
      })
  }
}
