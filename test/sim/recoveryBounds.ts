/**
 * The failover bounds that `npm run sim` checks and docs/concepts/guarantees.md states. Each bound
 * adds up the timers that must expire if the faulty nodes lead one after another, and a margin of
 * 100 to 250 ms for messages and disk syncs.
 *
 * A bound is `timeoutMs` times `multiple`. `faulty` counts the faulty nodes including the leader
 * that has just failed, and `alreadyFaulty` excludes that leader. `stableMs` is the fault-free
 * period that precedes the failure. A "check" below is one firing of the protocol's periodic timer.
 */
import type { RecoveryBound } from "../../src/testing/internal.ts"

/** Adds up the timeouts of the first `count` attempts, which are numbered from 0. */
const sum = (count: number, timeoutsOf: (attempt: number) => number): number =>
  Array.from({ length: count }, (_, i) => timeoutsOf(i)).reduce((a, b) => a + b, 0)

export const RECOVERY_BOUNDS = {
  // The first check still sees the old leader's last progress. The first member starts an election
  // after 6 further checks, and each later member waits 2 checks longer, so each faulty member can
  // add 2 checks. The stable period lets a lagging node request its missing slots twice.
  paxos: { timeoutMs: 100, multiple: ({ faulty }) => 1 + 6 + 2 * faulty + 1, stableMs: 2_500 },
  // The backups notice a pending call at one check, and suspect the primary 2 checks later. That
  // wait doubles for each further faulty primary. The backups reconsider their backoff every 8
  // checks and have reset it by the second time, so the stable period is 16 checks.
  pbft: {
    stableLeader: true,
    timeoutMs: 250,
    multiple: ({ faulty }) => sum(faulty, (view) => 1 + 2 * 2 ** view) + 1,
    stableMs: 4_000
  },
  // A crashed leader alone costs one ballot timeout. The margin of 4 / 3 timeouts (200 ms) covers
  // 20 steps that each consist of a message and a sync. Byzantine nodes can add three delays:
  // - By sending a message to only some nodes, they can fail three more ballots, even with correct
  //   leaders. A slot then takes `faulty + 3` ballots, and the timeout doubles after every third.
  // - Each of them can fill one slot with an empty batch, so a call may wait for `faulty` slots.
  // - They can leave a correct node behind. Its state transfer takes up to 4 timeouts: two catch-up
  //   checks of 150 ms, 250 ms until a requested range is overdue, and a tick of 50 ms.
  hetpaxos: {
    timeoutMs: 150,
    multiple: ({ faulty, alreadyFaulty }) => {
      const slot = sum(faulty + 3, (ballot) => 2 ** Math.floor(ballot / 3))
      return (alreadyFaulty === 0 ? 1 : faulty * slot + 4) + 4 / 3
    }
  },
  // The only node with a complete log may have the longest election timeout, and may lose its first
  // election to a split vote.
  raft: {
    timeoutMs: 500,
    multiple: ({ nodes }) => 2 * (1 + 0.4 * (nodes - 1)) + 0.2,
    stableMs: 2_000
  },
  // A round has three timeouts (propose, prevote and precommit), which grow by half of the base
  // timeout per round. A Byzantine proposer can make all three expire.
  tendermint: {
    timeoutMs: 1_000,
    multiple: ({ faulty }) => sum(faulty, (round) => 3 * (1 + round / 2)) + 0.25,
    stableMs: 2_000
  },
  // A node asks for the next view when a call is pending at two consecutive checks. Each new leader
  // gets twice as long. A Byzantine leader can also withhold its blocks from a correct node, which
  // must fetch them before it votes. That takes 0.8 timeouts: two ticks of 50 ms until the first
  // request, and a round trip for each of up to 70 blocks since the last checkpoint.
  hotstuff: {
    stableLeader: true,
    timeoutMs: 1_000,
    multiple: ({ faulty, alreadyFaulty }) =>
      sum(faulty, (view) => 2 * 2 ** view) + (alreadyFaulty === 0 ? 0 : 0.8) + 0.25,
    stableMs: 2_000
  }
} satisfies Record<string, RecoveryBound>
