import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"

export const Bracha = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: (m) => m.text,
    agreed: ({ votes, forward }) => forward.ready({ text: votes.value })
  },
  ready: {
    agreeOn: (m) => m.text,
    agreed: {
      oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),
      quorum: ({ votes, reply }) => reply({ text: votes.value })
    }
  }
})
