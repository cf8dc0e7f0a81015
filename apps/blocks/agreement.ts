import type { NodeId, Service } from "quorate"
import { BinaryAgreement } from "../../gen/agreement/v1/agreement_quorate.ts"

type Methods = Service.MethodsOf<BinaryAgreement>
type Context = Pick<Service.VotesContext<Methods, "toss", boolean>, "seen" | "system">
type RoundContext = Pick<Service.VotesContext<Methods, "toss", boolean>, "forward"> & {
  readonly round: number
}

/**
 * The round limit. The nodes decide within it, except with a probability of about 2^-57. Reaching
 * it is not an error, because rounds continue for as long as a slow node's `term` is missing.
 */
const ROUNDS = 64
const VALUES = [false, true]
const inRounds = { rounds: ROUNDS, round: (m: { round: number }) => m.round }

/** A node may send both values in `bval`, so each value is tallied as a round of its own. */
const toBvalRound = (round: number, yes: boolean): number => 2 * round + Number(yes)

/** Returns true if the value is *accepted*, which means that it is in the paper's `bin_values`. */
const isAccepted = ({ seen, system }: Context, round: number, yes: boolean): boolean =>
  seen("bval", toBvalRound(round, yes)).heard(system.quorum)

/**
 * Returns the values that a quorum has voted for, or `undefined` if there is no quorum yet. A vote
 * counts only once this node has accepted all of its values.
 */
const collectValues = (
  context: Context,
  round: number,
  votes: ReadonlyArray<{ from: NodeId; values: ReadonlyArray<boolean> }>
): Array<boolean> | undefined => {
  const accepted = VALUES.filter((yes) => isAccepted(context, round, yes))
  const counted = votes.filter(({ values }) => values.every((yes) => accepted.includes(yes)))
  if (!context.system.isQuorum(counted.map(({ from }) => from))) return undefined
  return accepted.filter((yes) => counted.some(({ values }) => values.includes(yes)))
}

const getConfirmedValues = (context: Context, round: number): Array<boolean> | undefined => {
  const { all } = context.seen("conf", round)
  const votes = all.map(({ from, message }) => ({ from, values: message.values }))
  return collectValues(context, round, votes)
}

/** Ends a round: adopts the only confirmed value or else the coin, and decides if they match. */
const conclude = (context: RoundContext, values: ReadonlyArray<boolean>, coin: boolean) => {
  const { round, forward } = context
  const yes = values.length === 1 ? values[0]! : coin
  const estimate = round + 1 < ROUNDS ? [forward.bval({ round: round + 1, yes })] : []
  // A node that decides continues, because the other nodes may need it for further rounds.
  return values.length === 1 && yes === coin ? [forward.term({ yes }), ...estimate] : estimate
}

/**
 * Asynchronous Byzantine agreement on one bit. It needs neither a leader nor timeouts, and a common
 * coin makes it decide in a constant expected number of rounds. A node's input is yes if its own
 * ID is in the list `yes`. The group needs threshold keys.
 *
 * The parameter `fixedCoins` lists the coins of the first rounds, and is empty by default. Safety
 * does not depend on the coin, so `[true, false]` decides unanimous inputs without any signature.
 *
 * @source Mostéfaoui, Moumen and Raynal, Signature-free asynchronous Byzantine consensus, PODC 2014
 * @source MacBrough, Cobalt: BFT governance in open networks, 2018, for `conf` and `term`
 */
export const BinaryAgreementNode = BinaryAgreement.protocol(
  { parameters: (): { fixedCoins: ReadonlyArray<boolean> } => ({ fixedCoins: [] }) },
  {
    agree: ({ message, self, forward }) =>
      forward.bval({ round: 0, yes: message.yes.includes(self) }),
    bval: {
      rounds: 2 * ROUNDS,
      round: (m) => toBvalRound(m.round, m.yes),
      heard: {
        oneCorrect: ({ votes, forward }) => {
          const { round, yes } = votes.message
          return forward.bval({ round, yes })
        },
        quorum: ({ votes, forward, ...context }) => {
          const { round, yes } = votes.message
          const isFirst = !isAccepted(context, round, !yes)
          return isFirst ? forward.aux({ round, yes }) : []
        }
      }
    },
    aux: {
      ...inRounds,
      heard: ({ votes, round, forward, wait, ...context }) => {
        const all = votes.all.map(({ from, message }) => ({ from, values: [message.yes] }))
        const values = collectValues(context, round, all)
        return values === undefined ? wait : forward.conf({ round, values })
      }
    },
    conf: {
      ...inRounds,
      isValid: ({ message: { values } }) => values.length === 1 || values.length === 2,
      heard: (context) => {
        const { round, parameters, forward, wait } = context
        const values = getConfirmedValues(context, round)
        const coin = parameters.fixedCoins[round]
        if (!values) return wait
        // A node reveals its share only when it is too late for an attacker to steer this round.
        return coin === undefined ? forward.toss({ round }) : conclude(context, values, coin)
      }
    },
    toss: {
      ...inRounds,
      agreed: (context) => {
        const { votes, round, wait } = context
        const values = getConfirmedValues(context, round)
        if (values === undefined) return wait
        return conclude(context, values, votes.coin[0]! % 2 === 1)
      }
    },
    term: {
      agreeOn: (m) => m.yes,
      agreed: {
        oneCorrect: ({ votes, forward }) => forward.term({ yes: votes.value }),
        quorum: ({ votes, reply }) => reply({ yes: votes.value })
      }
    }
  }
)
