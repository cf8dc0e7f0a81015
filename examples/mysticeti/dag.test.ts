/** Checks the decision rules on random DAGs, without a network or a simulator. */
import { create } from "@bufbuild/protobuf"
import { Array as Arr, Effect } from "effect"
import { Group, Proof } from "quorate"
import { SignedMessageSchema } from "quorate/gen/quorate/v1/proof_pb.js"
import { expect, it } from "vitest"
import { type Dag, decide, decideDirectly, findPatterns, type Vertex } from "./dag.ts"

const ROUNDS = 10
const nodes = Group.nodes([1, 2, 3, 4].map((port) => `127.0.0.1:${port}`))
const group = Group.layer({ group: "test", faults: "byzantine", durable: false, nodes })
const { system } = Effect.runSync(Effect.provide(Group, group))
// The decision rules do not read a block's contents.
const proof = Proof.assumeVerified(create(SignedMessageSchema))
const contents = { proof, timeMs: 0, hasRequests: false }

type Block = Pick<Vertex, "id" | "author" | "round"> & { readonly parents: Array<Block> }

let seed = 1
/** Returns an integer below `bound`, from a Lehmer generator with a fixed seed. */
const random = (bound: number) => {
  seed = (seed * 48_271) % 2_147_483_647
  return seed % bound
}

const shuffle = <A>(items: Iterable<A>) => {
  const shuffled: Array<A> = []
  for (const item of items) shuffled.splice(random(shuffled.length + 1), 0, item)
  return shuffled
}

/** Generates a DAG in which one author equivocates in every round. */
const generateBlocks = () => {
  const authors = [...system.members, system.member(random(system.size))]
  const blocks: Array<Block> = []
  for (let round = 1; round <= ROUNDS; round++) {
    const previous = blocks.slice(-authors.length)
    for (const [i, author] of authors.entries()) {
      // A block references one block per author, and usually only a quorum of the authors.
      const candidates = Arr.dedupeWith(shuffle(previous), (a, b) => a.author === b.author)
      const parents = candidates.slice(random(4) === 0 ? 0 : system.faults)
      blocks.push({ id: `${round}.${i}`, author, round, parents })
    }
  }
  return blocks
}

/** Returns one node's view: some random blocks and their ancestors, received in a random order. */
const generateView = (blocks: ReadonlyArray<Block>): Dag => {
  const view = new Map<number, Map<string, Vertex>>()
  const receive = (block: Block) => {
    if (view.get(block.round)?.has(block.id)) return
    for (const parent of shuffle(block.parents)) receive(parent)
    const vertex = { ...block, ...findPatterns(view, block, system), ...contents }
    view.set(block.round, new Map(view.get(block.round)).set(block.id, vertex))
  }
  for (const block of shuffle(blocks).slice(random(blocks.length))) receive(block)
  return view
}

it("all views of a random DAG commit and skip the same leaders when an author equivocates", () => {
  const rulesUsed = new Set<string>()
  for (let run = 1; run <= 500; run++) {
    const blocks = generateBlocks()
    const agreed: Array<string> = []
    for (const view of Arr.makeBy(8, () => generateView(blocks)))
      for (const [i, decision] of decide(view, 0, system).entries()) {
        const outcome = decision === "skip" ? "skip" : `commit ${decision.id}`
        agreed[i] ??= outcome
        expect(outcome, `DAG ${run}, round ${i + 1}`).toBe(agreed[i])
        const rule = decideDirectly(view, i + 1, system) ? "direct" : "indirect"
        rulesUsed.add(`${rule} ${decision === "skip" ? "skip" : "commit"}`)
      }
  }
  expect(rulesUsed).toEqual(
    new Set(["direct commit", "direct skip", "indirect commit", "indirect skip"])
  )
})
