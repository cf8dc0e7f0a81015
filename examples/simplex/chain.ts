/** A Simplex node's durable state: the blocks that it holds, and the outcome of each view. */
import { Proof, type ReadOnly, type Service } from "quorate"
import {
  type Block,
  type RecordSchema,
  Simplex,
  type StoredBlock
} from "./gen/simplex/v1/simplex_quorate.ts"

export interface State {
  /** The current view, which is the first that is neither notarized nor nullified. */
  view: number
  /** The last views in which this node sent `propose`, `vote` and `nullify`. */
  proposed: number
  voted: number
  timedOut: number
  /** The last view that this node has decided. */
  finalized: number
  /** The last view that a snapshot replaces. The collections below contain only later views. */
  compacted: number
  /** Relates the local clock to the timestamps of finalized blocks. */
  time: { timeMs: number; atMs: number } | undefined
  /** The proposals, by the result of `toKey`. */
  readonly blocks: Map<string, Proof.Verified<StoredBlock>>
  /** The key of each view's notarized block. The block's ancestors are notarized too. */
  readonly notarized: Map<number, string>
  readonly nullified: Set<number>
}

export const initialState = (): State => ({
  view: 1,
  proposed: 0,
  voted: 0,
  timedOut: 0,
  finalized: 0,
  compacted: 0,
  time: undefined,
  blocks: new Map(),
  notarized: new Map(),
  nullified: new Set()
})

export const toKey = (digest: Uint8Array): string => String.fromCharCode(...digest)

const advance = (state: State): void => {
  while (state.notarized.has(state.view) || state.nullified.has(state.view)) state.view++
}

export const evolve: Service.EvolveOf<State, typeof RecordSchema> = {
  block: ({ blocks }, block) => void blocks.set(toKey(block.digest), block),
  notarized: (state, { view, digest }) => {
    state.notarized.set(view, toKey(digest))
    advance(state)
  },
  nullified: (state, view) => {
    state.nullified.add(view)
    advance(state)
  },
  compacted: (state, compacted) => {
    const { blocks, notarized, nullified } = state
    for (const [key, { proof }] of blocks) if (proof!.index <= compacted) blocks.delete(key)
    for (const views of [notarized, nullified])
      for (const view of views.keys()) if (view <= compacted) views.delete(view)
    state.compacted = compacted
    state.finalized = Math.max(state.finalized, compacted)
    state.view = Math.max(state.view, compacted + 1)
    advance(state)
  }
}

/**
 * Returns true if a block extends a notarized chain and skips only nullified views.
 *
 * The last compacted view counts as notarized, although a snapshot does not show whether that view
 * had a block. This is safe: if the finalized chain skips the view, then a later view is already
 * final. A final view is never nullified, so no new block can skip it to extend the compacted view.
 */
export const extendsChain = (state: ReadOnly<State>, { view, parent }: Block): boolean => {
  if (parent !== state.compacted && !state.notarized.has(parent)) return false
  for (let skipped = parent + 1; skipped < view; skipped++)
    if (!state.nullified.has(skipped)) return false
  return true
}

/** Returns the view that a block in the current view should extend. */
export const getTip = ({ view, compacted, notarized }: ReadOnly<State>): number => {
  let tip = view - 1
  while (tip > compacted && !notarized.has(tip)) tip--
  return tip
}

/** Returns the notarized block of view `tip` and its ancestors above view `base`, by view. */
export const getChain = (
  state: ReadOnly<State>,
  tip: number,
  base: number
): Map<number, Proof.Verified<Block>> => {
  const chain = new Map<number, Proof.Verified<Block>>()
  for (let view = tip; view > base;) {
    const { proof, parent } = state.blocks.get(state.notarized.get(view)!)!
    chain.set(view, Proof.read(Simplex, "propose", proof!)!.message)
    view = parent
  }
  return chain
}

/**
 * Returns the blocks that the finalization of view `tip` decides.
 *
 * @throws Error if those blocks skip the last finalized block. The paper's consistency theorem
 * rules that out, but a node that continued would silently diverge from its peers.
 */
export const getFinalChain = (
  state: ReadOnly<State>,
  tip: number
): Map<number, Proof.Verified<Block>> => {
  const { finalized, compacted } = state
  const chain = getChain(state, tip, finalized)
  const { parent } = chain.get(Math.min(...chain.keys()))!
  // The last compacted view may have had no block.
  if (parent === finalized || finalized === compacted) return chain
  throw new Error(`agreement violated: finalized view ${tip} skips finalized view ${finalized}`)
}
