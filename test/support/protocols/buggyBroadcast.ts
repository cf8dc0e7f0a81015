/** Broadcasts with bugs, for tests of the failure report and of its diagram. */
import type { NodeId, Vote } from "quorate"
import { ReliableBroadcast } from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"

/** Lets a buggy protocol vote only once, so that its bug is not reported as a conflict instead. */
export const hasVoted = (self: NodeId, { all }: { all: ReadonlyArray<Vote<unknown>> }): boolean =>
  all.some(({ from }) => from === self)

/** Sends `ready` after f + 1 echoes, so correct nodes can split their votes and stall. */
export const WeakBroadcast = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: ({ text }) => text,
    agreed: {
      oneCorrect: ({ votes, seen, self, forward }) =>
        hasVoted(self, seen("ready")) ? [] : forward.ready({ text: votes.value })
    }
  },
  ready: {
    agreeOn: ({ text }) => text,
    agreed: {
      oneCorrect: ({ votes, self, forward }) =>
        hasVoted(self, votes) ? [] : forward.ready({ text: votes.value }),
      quorum: ({ votes, reply }) => reply({ text: votes.value })
    }
  }
})

/** Replies after f + 1 echoes, so correct nodes can reply with different values. */
export const HastyBroadcast = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: ({ text }) => text,
    agreed: { oneCorrect: ({ votes, reply }) => reply({ text: votes.value }) }
  },
  ready: ({ wait }) => wait
})

export const BROADCAST_OPTIONS = {
  nodes: 4,
  byzantine: 1,
  calls: { broadcast: [{ text: "a" }, { text: "b" }] }
}
