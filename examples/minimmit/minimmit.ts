/**
 * Minimmit, a Byzantine fault-tolerant consensus protocol that finalizes a block after a single
 * round of votes, and needs 5f + 1 nodes to do so.
 *
 * A view ends with 2f + 1 votes for a block (an *M-notarization*), or with 2f + 1 `nullify`
 * messages (a *nullification*). n - f votes (an *L-notarization*) finalize the block. They leave at
 * most 2f nodes that can send anything else, so the view has no other certificate.
 *
 * @source Chou, Lewis-Pye and O'Grady, Minimmit: Fast Finality with Even Faster Blocks, 2025
 */
import { type Directive, Proof, type Service, type StateMachine } from "quorate"
import { Batches } from "quorate/consensus"
import type { CommandSchema } from "quorate/gen/quorate/v1/application_pb.js"
import * as Chain from "./chain.ts"
import { type Block, Minimmit, RecordSchema } from "./gen/minimmit/v1/minimmit_quorate.ts"
import * as Views from "./views.ts"

interface Declared {
  readonly state: Chain.State
  /** `timing` is the view for which the timeout is running, or 0 if the node is idle. */
  readonly volatile: { timing: number }
  readonly quorums: "mini" | "large"
  readonly timers: "timeout"
  readonly lanes: "views"
  readonly record: typeof RecordSchema
  readonly command: typeof CommandSchema
  readonly query: never
}
type Parts = Parameters<Service.HookOf<Minimmit, Declared>>[0] & { readonly wait: Directive }
type Context<Part extends keyof Parts = never> = Pick<Parts, Part | "state" | "persist" | "forward">
type Certificate = Proof.Verified<Proof.Certificate>
type Seen = Service.VotesContext<Service.MethodsOf<Minimmit>, "vote", unknown>["seen"]

const toCommands = (block: Proof.Verified<Block>) =>
  Batches.toCommands(block, (request) => Proof.readRequest(Minimmit, "submit", request))

/** Returns true if this node is in `view`, and has neither voted in it nor nullified it. */
const mayVote = ({ state }: Context, view: number) =>
  view === state.view && state.voted.view < view && state.abandoned < view

const vote = ({ persist, forward }: Context, { view, digest }: Chain.Ref) => [
  persist.voted({ view, digest }),
  forward.vote({ view, digest })
]

const nullify = ({ persist, forward }: Context, view: number) => [
  persist.abandoned(view),
  forward.nullify({ view })
]

/** A node that has voted nullifies the view once 2f + 1 nodes show that its block cannot win. */
const nullifyIfContradicted = (
  context: Context<"system" | "quorums" | "wait"> & { message: { view: number }; seen: Seen }
) => {
  const { message, state, seen, system, quorums, wait } = context
  const { view } = message
  if (view < state.view || view <= state.abandoned) return []
  if (view > state.voted.view) return wait
  const otherVotes = seen("vote").all.filter((it) => !Chain.isSame(it.message, state.voted))
  const opponents = [...otherVotes, ...seen("nullify").all].map(({ from }) => from)
  return system.isQuorum(opponents, quorums.mini) ? nullify(context, view) : []
}

/** Accepts an M-notarization, which ends the view if it is the view's first certificate. */
const notarize = (context: Context<"wait">, { view, digest }: Chain.Ref, votes: Certificate) => {
  const { state, persist, forward, wait } = context
  if (Chain.isNotarized(state, { view, digest })) return []
  if (view > state.view || !state.blocks.has(Views.toKey(digest))) return wait
  const relay = forward.notarized({ view, digest, votes }, { to: "others" })
  return [
    // The L-notarization may need the vote of every correct node, so a node votes before it leaves.
    mayVote(context, view) ? vote(context, { view, digest }) : [],
    persist.notarized({ view, digest }),
    state.notarized.has(view) ? [] : relay
  ]
}

/**
 * Returns true if the votes certify the block. They cannot simply be counted, because this node may
 * have counted a different vote from a Byzantine signer.
 */
const certifies = (
  { system, quorums }: Context<"system" | "quorums">,
  { votes, ...block }: Chain.Ref & { readonly votes?: Certificate | undefined },
  size: Declared["quorums"]
) => {
  const agreed = votes && Proof.agreed(Minimmit, "vote", votes, system, quorums[size])
  return agreed !== undefined && Chain.isSame(agreed.message, block)
}

const views = { lane: "views", index: (m: { view: number }) => Chain.toIndex(m.view) } as const

/** Replicates a deterministic state machine with Minimmit. Every node needs the same options. */
export const minimmit = (stateMachine: StateMachine.StateMachine, options: Views.Options = {}) => {
  const { timeoutMs, batchMax, checkpointInterval } = Views.withDefaults(options)

  const propose = (context: Context<"lanes" | "calls" | "clock" | "bodyBytesMax">) => {
    const { state, lanes, persist, forward } = context
    const parent = Chain.selectParent(state)
    if (parent === undefined) return []
    const ancestors = Chain.getChain(state, parent, lanes.views.applied)
    const header = { view: state.view, parent: parent.view, parentDigest: parent.digest }
    const batch = Views.makeBatch(context, ancestors, batchMax)
    return [persist.proposed(state.view), forward.propose({ ...header, ...batch })]
  }

  /** Accepts an L-notarization, which decides the block and its ancestors. */
  const finalize = (
    context: Context<"apply" | "clock" | "wait">,
    { view, digest }: Chain.Ref,
    votes: Certificate
  ) => {
    const { state, persist, forward, apply, wait } = context
    if (view <= state.finalized) return []
    if (!Chain.isNotarized(state, { view, digest })) return wait
    const chain = Chain.getChain(state, { view, digest }, state.finalized)
    // The last view of a snapshot may have had no block. Any other gap would be a fork.
    if (chain.at(-1)!.parent !== state.finalized && state.finalized > state.compacted)
      throw new Error(`agreement violated: view ${view} skips finalized view ${state.finalized}`)
    const commands = new Map(chain.map((block) => [block.view, toCommands(block)]))
    const steps = [persist.finalized(view), ...Views.adoptTime(chain[0]!, context)]
    for (let index = state.finalized + 1; index <= view; index++) {
      const checkpoint = index % checkpointInterval === 0
      steps.push(apply(commands.get(index) ?? [], { index, checkpoint }))
    }
    // This node may now become idle, although its peers need its timeout to end a later view.
    return [...steps, forward.finalized({ view, digest, votes }, { to: "others" })]
  }

  return Minimmit.protocol(
    {
      requires: { faults: "byzantine", nodesMin: (f) => 5 * f + 1 },
      quorums: { mini: ({ f }) => 2 * f + 1, large: ({ n, f }) => n - f },
      intersecting: [["mini", "large"]],
      state: Chain.initialState,
      volatile: (): Declared["volatile"] => ({ timing: 0 }),
      record: RecordSchema,
      evolve: Chain.evolve,
      lanes: { views: { window: Views.WINDOW, grows: "window" } },
      stateMachine: { ...stateMachine.spec, reconfigurable: false },
      onCheckpoint: ({ index, persist }) => persist.compacted(index),
      lookup: ({ state, name }) => state.blocks.get(Views.toKey(name)),
      leader: ({ state, system }) => Views.getLeader(state.view, system),
      // A node runs a timer and proposes only while calls are pending.
      onTurnEnd: (context) => {
        const { self, state, system, calls, lanes, update, setTimer } = context
        const { view } = state
        const timing = calls.count > 0 && Chain.toIndex(view) <= lanes.views.last ? view : 0
        if (timing === state.timing) return []
        if (timing === 0) return update.timing(0)
        const mayPropose = Views.getLeader(view, system) === self && state.proposed < view
        const timer = setTimer("timeout", timeoutMs * Views.getBackoff(state), view)
        return [update.timing(view), timer, ...(mayPropose ? propose(context) : [])]
      },
      timers: {
        // A node that has voted must not time out, because its block may be final elsewhere.
        timeout: (context, view: number) =>
          mayVote(context, view) && view === context.state.timing ? nullify(context, view) : []
      }
    },
    {
      submit: (call) => {
        const bytesMax = call.bodyBytesMax - Batches.REQUEST_OVERHEAD_BYTES
        const error = Batches.validateRequest(stateMachine, call, bytesMax)
        return error === undefined ? call.wait : call.fail("invalid_argument", error)
      },
      propose: {
        ...views,
        isValid: ({ message, author, system }) =>
          author === Views.getLeader(message.view, system) &&
          message.parent < message.view &&
          Batches.isWellFormed(message, batchMax),
        parents: ({ parent, parentDigest: digest }) =>
          parent === 0 ? [] : [{ index: Chain.toIndex(parent), digest }],
        each: [
          // Admitting a request applies the same checks as if its client had sent it to this node.
          ({ message, proof, state, calls, persist, admit }) => [
            state.blocks.has(Views.toKey(Proof.digestOf(proof))) ? [] : persist.block(proof),
            message.requests.filter((request) => !calls.hasSeen(request)).map(admit)
          ],
          (context) => {
            const { message: block, proof, state, calls, wait } = context
            if (block.view > state.view) return wait
            if (!mayVote(context, block.view)) return []
            if (!Chain.extendsChain(state, block)) return wait
            if (!block.requests.every(calls.hasSeen)) return wait
            return Views.isTimely(block, context) &&
              Batches.isValid(stateMachine, toCommands(block))
              ? vote(context, { view: block.view, digest: Proof.digestOf(proof) })
              : context.ignore("invalid block")
          }
        ]
      },
      vote: {
        ...views,
        each: nullifyIfContradicted,
        agreed: {
          mini: ({ votes, ...context }) => notarize(context, votes.value, votes.certificate),
          large: ({ votes, ...context }) => finalize(context, votes.value, votes.certificate)
        }
      },
      nullify: {
        ...views,
        each: nullifyIfContradicted,
        agreed: {
          mini: ({ votes: { value, certificate: votes }, state, persist, forward }) => {
            const relay = forward.nullified({ view: value.view, votes }, { to: "others" })
            return state.nullified.has(value.view) ? [] : [persist.nullified(value.view), relay]
          }
        }
      },
      notarized: {
        ...views,
        // A Byzantine leader may have withheld the block, so the node fetches it.
        parents: ({ digest }) => [digest],
        each: ({ message, ...context }) => {
          if (Chain.isNotarized(context.state, message)) return []
          return certifies(context, message, "mini")
            ? notarize(context, message, message.votes!)
            : context.ignore("invalid M-notarization")
        }
      },
      finalized: {
        ...views,
        each: ({ message, ...context }) => {
          if (message.view <= context.state.finalized) return []
          return certifies(context, message, "large")
            ? finalize(context, message, message.votes!)
            : context.ignore("invalid L-notarization")
        }
      },
      nullified: {
        ...views,
        each: ({ message, state, countVotes }) =>
          message.votes && !state.nullified.has(message.view) ? countVotes(message.votes) : []
      }
    }
  )
}
