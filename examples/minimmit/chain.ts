/** A Minimmit node's durable state: its blocks, its last vote and each view's certificates. */
import { Proof, type ReadOnly, type Service } from "quorate"
import { type Block, Minimmit, type RecordSchema } from "./gen/minimmit/v1/minimmit_quorate.ts"
import { toKey } from "./views.ts"

/** Identifies a block. The view is not enough, because a view can notarize several blocks. */
export interface Ref {
  readonly view: number
  readonly digest: Uint8Array
}

export interface State {
  /** The first view that has neither an M-notarization nor a nullification. */
  view: number
  /** This node's last vote, and the last views in which it sent `propose` and `nullify`. */
  voted: Ref
  proposed: number
  abandoned: number
  /** The last view that this node has decided, and the last view of its stable checkpoint. */
  finalized: number
  compacted: number
  time: { timeMs: number; atMs: number } | undefined
  /** The signed proposals, by the result of `toKey`. A block is stored after its parent. */
  readonly blocks: Map<string, Proof.Verified<Proof.SignedMessage>>
  /** Each view's M-notarized blocks, in the order in which this node accepted them. */
  readonly notarized: Map<number, Array<Ref>>
  readonly nullified: Set<number>
}

/**
 * Returns the lane index of a view's messages. A snapshot of the views up to v closes the indexes
 * up to v, but does not identify the block that the chain ends in. The offset keeps view v open, so
 * that a node that installs the snapshot still receives that block's M-notarization.
 */
export const toIndex = (view: number): number => view + 1

const GENESIS: Ref = { view: 0, digest: new Uint8Array() }

export const initialState = (): State => ({
  view: 1,
  voted: GENESIS,
  proposed: 0,
  abandoned: 0,
  finalized: 0,
  compacted: 0,
  time: undefined,
  blocks: new Map(),
  notarized: new Map([[0, [GENESIS]]]),
  nullified: new Set()
})

/** Enters the first view from `view` onward that has no certificate. */
const enter = (state: State, view = state.view): void => {
  while (state.notarized.has(view) || state.nullified.has(view)) view++
  state.view = view
}

export const evolve: Service.EvolveOf<State, typeof RecordSchema> = {
  block: ({ blocks }, proof) => void blocks.set(toKey(Proof.digestOf(proof)), proof),
  notarized: (state, block) => {
    state.notarized.set(block.view, [...(state.notarized.get(block.view) ?? []), block])
    enter(state)
  },
  nullified: (state, view) => {
    state.nullified.add(view)
    enter(state)
  },
  compacted: (state, last) => {
    for (const [key, { index }] of state.blocks) if (index < toIndex(last)) state.blocks.delete(key)
    for (const certified of [state.notarized, state.nullified])
      for (const view of certified.keys()) if (view < last) certified.delete(view)
    state.finalized = Math.max(state.finalized, last)
    state.compacted = last
    enter(state, Math.max(state.view, last))
  }
}

export const isSame = (a: Ref, b: Ref): boolean =>
  a.view === b.view && toKey(a.digest) === toKey(b.digest)

export const isNotarized = ({ notarized }: ReadOnly<State>, block: Ref): boolean =>
  notarized.get(block.view)?.some((other) => isSame(block, other)) ?? false

const getParent = (block: Block): Ref => ({ view: block.parent, digest: block.parentDigest })

/** Returns true if a block has an M-notarized parent and skips only nullified views. */
export const extendsChain = (state: ReadOnly<State>, block: Block): boolean => {
  for (let view = block.view - 1; view > block.parent; view--)
    if (!state.nullified.has(view)) return false
  return isNotarized(state, getParent(block))
}

/**
 * The paper's `SelectParent`. It picks the notarization that this node has relayed, so that every
 * peer can verify the choice. A node that is catching up from a snapshot may have no parent yet.
 */
export const selectParent = ({ notarized }: ReadOnly<State>): Ref | undefined =>
  notarized.get(Math.max(...notarized.keys()))?.[0]

/** Returns the block `tip` and its ancestors above view `base`, starting with `tip`. */
export const getChain = ({ blocks }: ReadOnly<State>, tip: Ref, base: number) => {
  const chain: Array<Proof.Verified<Block>> = []
  for (let next = tip; next.view > base; next = getParent(chain.at(-1)!))
    chain.push(Proof.read(Minimmit, "propose", blocks.get(toKey(next.digest))!)!.message)
  return chain
}
