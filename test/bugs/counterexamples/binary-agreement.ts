/** Attacks on binary agreement by one Byzantine node that also controls the network. */
import type { NodeId } from "quorate"
import { BinaryAgreementNode } from "../../../apps/blocks/agreement.ts"
import { BinaryAgreement } from "../../../gen/agreement/v1/agreement_quorate.ts"
import { encodeCalls, simulate } from "../../../src/testing/internal.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"

/** `LEFT` and `RIGHT` start with yes, and `VICTIM` starts with no. */
const [LEFT, RIGHT, VICTIM, ATTACKER] = [1, 2, 3, 4]
const ROUNDS = 64
const SEEDS_MAX = 8
/** The time at which the network delivers all held messages. The attacks need much less. */
const HEAL_MS = 10_000
const { methods } = BinaryAgreementNode.spec

interface Message {
  readonly from: NodeId
  readonly to: NodeId
  readonly phase: string
  readonly round: number
  /** The value of a `bval` message. */
  readonly yes: boolean
}

/** What the attacker has observed so far. */
interface Knowledge {
  readonly coins: ReadonlyArray<boolean>
  readonly hasSent: (from: NodeId, phase: string, round: number) => boolean
}

interface Strategy {
  /** The network holds each message until this function returns true, or until `HEAL_MS`. */
  readonly mayArrive: (message: Message, knowledge: Knowledge) => boolean
  /** Returns the fields to replace in a message of the attacker, or `undefined` to drop it. */
  readonly forge: (message: Message, knowledge: Knowledge) => object | undefined
}

/** Converts the engine's round, which for `bval` also encodes the value. */
const toMessage = (from: NodeId, to: NodeId, phase: string, round: number): Message =>
  phase === "bval"
    ? { from, to, phase, round: round >> 1, yes: round % 2 === 1 }
    : { from, to, phase, round, yes: false }

/** Returns a node that supports both values without waiting, and records each round's coin. */
const makeAttacker = (coins: Array<boolean>) => {
  const inRounds = { rounds: ROUNDS, round: (m: { round: number }) => m.round }
  const both = [false, true]
  return BinaryAgreement.protocol({
    agree: ({ forward }) => both.map((yes) => forward.bval({ round: 0, yes })),
    bval: {
      rounds: 2 * ROUNDS,
      round: (m) => 2 * m.round + Number(m.yes),
      each: ({ message: { round }, forward }) => forward.aux({ round, yes: true })
    },
    aux: { ...inRounds, each: ({ round, forward }) => forward.conf({ round, values: both }) },
    conf: { ...inRounds, each: ({ round, forward }) => forward.toss({ round }) },
    toss: {
      ...inRounds,
      agreed: ({ votes, round, forward }) => {
        coins[round] = votes.coin[0]! % 2 === 1
        return round + 1 < ROUNDS ? both.map((yes) => forward.bval({ round: round + 1, yes })) : []
      }
    },
    term: () => []
  })
}

/** Runs one agreement in which the attacker also schedules the network. */
const runAttack = ({ mayArrive, forge }: Strategy, seed: number): string | undefined => {
  const coins: Array<boolean> = []
  const sent = new Set<string>()
  const knowledge: Knowledge = { coins, hasSent: (...key) => sent.has(key.join()) }
  let held: Array<Message & { readonly deliver: () => void }> = []
  let isHealed = false
  const release = (): void => {
    // The links from correct nodes preserve the order of messages.
    const blocked = new Set<string>()
    held = held.filter((message) => {
      const link = [message.from, message.to].join()
      const arrives = isHealed || (!blocked.has(link) && mayArrive(message, knowledge))
      if (arrives) message.deliver()
      else if (message.from !== ATTACKER) blocked.add(link)
      return !arrives
    })
  }
  const run = simulate({
    spec: BinaryAgreementNode.spec,
    model: "byzantine",
    guarantees: { totality: "decisions", quorums: false },
    nodes: 4,
    seed,
    faults: "none",
    crash: false,
    choices: encodeCalls(BinaryAgreementNode.spec, { agree: [{ yes: [LEFT, RIGHT] }] }),
    clients: 1,
    callsPerClient: 1,
    behavior: { cancels: 0, shortDeadlines: 0, equivocates: false },
    sites: { names: ["here"], roundTripMs: [[2]] },
    // The attacker's messages are reordered after they are numbered, so they look like duplicates.
    limits: { faultsMax: 2 ** 30 },
    byzantine: [ATTACKER],
    byzantineSpec: makeAttacker(coins).spec,
    attack: {
      toMember: ({ to, phase, round, body }) => {
        const { input } = methods.find(({ name }) => name === phase)!
        const fields = forge(toMessage(ATTACKER, to, phase, round), knowledge)
        return fields && input.encode({ ...(input.decode(body) as object), ...fields })
      }
    },
    decorate: {
      ports: (ports, from) => ({
        ...ports,
        sendToPeer: (to, original) => {
          const deliver = () => ports.sendToPeer(to, original)
          if (original.kind !== "phase" || isHealed) return deliver()
          const name = methods.find((it) => getMethodId(it.fullName) === original.method)?.name
          // The attacker never finishes the call, so its engine sends a notice.
          if (name === undefined) return deliver()
          const message = toMessage(from, to, name, original.round)
          sent.add([from, name, message.round].join())
          held.push({ ...message, deliver })
        }
      })
    },
    scriptMs: HEAL_MS,
    script: ({ world: { time }, nodes }) => {
      for (const node of nodes) node.limitDiskLatency(1)
      const poll = (): void => {
        isHealed = time.nowMs >= HEAL_MS
        release()
        if (!isHealed) time.after(5, poll)
      }
      poll()
    }
  })
  return run.failure
}

/** Tries several coins, with an attacker that sends no messages after the first round. */
const attackFirstRound = ({ mayArrive, forge }: Strategy): string | undefined => {
  const strategy: Strategy = {
    mayArrive,
    forge: (message, knowledge) => (message.round === 0 ? forge(message, knowledge) : undefined)
  }
  for (let seed = 1; seed <= SEEDS_MAX; seed++) {
    const failure = runAttack(strategy, seed)
    if (failure !== undefined) return failure
  }
  return undefined
}

/**
 * MacBrough's attack. In each round, `LEFT` and `RIGHT` send different `aux` values, so they adopt
 * the coin. Once the attacker knows the coin, it makes `VICTIM` collect only the opposite value.
 * The estimates therefore stay split until the round limit.
 */
export const steerAgainstCoin = (): string | undefined =>
  runAttack(
    {
      mayArrive: ({ from, to, phase, round, yes }, { coins, hasSent }) => {
        const [estimate, coin] = [coins[round - 1] ?? true, coins[round]]
        if (to === VICTIM) {
          if (coin === undefined) return false
          if (from === ATTACKER) return phase !== "bval" || yes !== coin
          return from === (coin === estimate ? LEFT : RIGHT) || hasSent(VICTIM, "bval", round + 1)
        }
        if (from !== ATTACKER || phase !== "bval") return true
        // `RIGHT` accepts its estimate first, and `LEFT` accepts the other value first.
        if (to === RIGHT) return yes === estimate
        return hasSent(yes === estimate ? LEFT : RIGHT, "aux", round)
      },
      forge: ({ to, phase, round }, { coins }) =>
        to === VICTIM && phase === "aux" ? { yes: !coins[round] } : {}
    },
    1
  )

/**
 * `LEFT` confirms both values. `VICTIM` cannot count that message until `RIGHT` relays no, which
 * happens only after `RIGHT` has completed the coin with its share. `RIGHT` collects only yes, so
 * if the coin is no, the next round needs the estimate of `VICTIM` to break the tie.
 */
export const revealCoinEarly = (): string | undefined =>
  attackFirstRound({
    mayArrive: ({ from, to, phase, yes }, { hasSent }) => {
      if (from === VICTIM && to === LEFT && phase === "aux") return hasSent(LEFT, "conf", 0)
      if (phase !== "bval" || yes) return true
      if (from === LEFT && to === RIGHT) return hasSent(RIGHT, "bval", 1)
      if (from !== ATTACKER) return true
      if (to === LEFT) return hasSent(LEFT, "aux", 0)
      return hasSent(LEFT, "toss", 0) && hasSent(RIGHT, "toss", 0)
    },
    forge: ({ to, phase }) => {
      if (to === VICTIM) return phase === "toss" ? {} : undefined
      if (to === LEFT && phase === "aux") return { yes: false }
      return to === RIGHT && phase === "conf" ? { values: [true] } : {}
    }
  })
