/**
 * A minimal protocol whose messages form a graph, as in DAG-based consensus, for testing causal
 * dependencies in the simulator. In each slot, every node sends one message per layer, which
 * references all messages that the node has received from the previous layer.
 */
import type { QuorumSystem } from "quorate"
import { Proof } from "quorate"
import type { SimulateOptions } from "../../src/testing/internal.ts"
import { jsonCodec } from "./sumProtocol.ts"

type Spec = SimulateOptions["spec"]

const SLOTS = 8
const LAYERS = 4

interface Vertex {
  readonly slot: number
  readonly layer: number
  /** The hexadecimal digests of the parent messages. */
  readonly refs: ReadonlyArray<string>
  /** Lets a Byzantine node equivocate by sending different messages for the same position. */
  readonly text: string
}
/** A signed message in a form that can be serialized as JSON. */
interface SignedVertex extends Pick<Vertex, "slot" | "layer" | "refs"> {
  readonly author: number
  readonly name: string
  readonly signed: Omit<Proof.SignedMessage, "index" | "lane" | "body" | "signature">
  readonly bytes: { readonly lane: string; readonly body: string; readonly signature: string }
}
/** The received vertices, by slot and digest. */
export interface Graph {
  readonly slots: Map<number, Map<string, SignedVertex>>
}

const toHex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")
const fromHex = (hex: string): Uint8Array => Uint8Array.from(Buffer.from(hex, "hex"))

const toSignedVertex = (
  { slot, layer, refs }: Vertex,
  proof: Proof.SignedMessage
): SignedVertex => {
  const { lane, body, signature, index: _, ...signed } = proof
  const bytes = { lane: toHex(lane), body: toHex(body), signature: toHex(signature) }
  const { author } = signed
  return { slot, layer, refs, author, name: toHex(Proof.digestOf(proof)), signed, bytes }
}
const toSignedMessage = ({ slot, signed, bytes }: SignedVertex): Proof.SignedMessage => ({
  ...signed,
  index: slot,
  lane: fromHex(bytes.lane),
  body: fromHex(bytes.body),
  signature: fromHex(bytes.signature)
})

/** Returns a node's next vertex in a slot, once it has the previous layer from a quorum. */
const nextVertex = (
  slot: number,
  vertices: ReadonlyArray<SignedVertex>,
  self: number,
  system: QuorumSystem
): Vertex | undefined => {
  const layer = vertices.filter(({ author }) => author === self).length
  const below = vertices.filter((it) => it.layer === layer - 1)
  const authors = below.map(({ author }) => author)
  if (layer === LAYERS || (layer > 0 && !system.isQuorum(authors))) return undefined
  return { slot, layer, refs: below.map(({ name }) => name), text: "" }
}

const shared = { input: jsonCodec, output: jsonCodec }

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
        index: (m: Vertex) => m.slot,
        round: (m: Vertex) => m.layer,
        parents: (m: Vertex) => m.refs.map(fromHex),
        each: ({ message, proof, persist }) => persist(toSignedVertex(message, proof))
      }
    }
  ],
  stateful: {
    state: (): Graph => ({ slots: new Map() }),
    record: jsonCodec,
    evolve: ({ slots }: Graph, vertex: SignedVertex) => {
      const vertices = slots.get(vertex.slot) ?? new Map<string, SignedVertex>()
      if (vertex.refs.some((name) => !vertices.has(name)))
        throw new Error(
          `message from node ${vertex.author} references a message that has not been received`
        )
      slots.set(vertex.slot, vertices.set(vertex.name, vertex))
    },
    lookup: ({ state, index, name }) => {
      const kept = (state as Graph).slots.get(index)?.get(toHex(name))
      return kept && toSignedMessage(kept)
    },
    // The slots never finish, so a node must retain their messages indefinitely. `manualWatermark`
    // makes the engine keep a slot's messages until the protocol releases it, which never happens.
    lanes: { slots: { window: SLOTS, rounds: LAYERS, manualWatermark: true } },
    onTurnEnd: ({ state, self, system, forward }) =>
      [...(state as Graph).slots].flatMap(([slot, vertices]) => {
        const message = nextVertex(slot, [...vertices.values()], self, system)
        return message === undefined ? [] : [forward.tell(message)]
      })
  }
}
