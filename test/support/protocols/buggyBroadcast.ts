/** Broadcasts with bugs, for tests of the failure report and of its diagram. */
import { ReliableBroadcast } from "../../../examples/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"

/** Sends `ready` after f + 1 echoes, so correct nodes can split their votes and stall. */
export const WeakBroadcast = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: ({ text }) => text,
    agreed: { oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }) }
  },
  ready: {
    agreeOn: ({ text }) => text,
    agreed: {
      oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),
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
