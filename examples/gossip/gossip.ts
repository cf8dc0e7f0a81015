/**
 * Epidemic broadcast, "infect and die": a node that hears the data for the first time passes it on
 * to a few random others, and then no more.
 * @source Eugster, Guerraoui, Kermarrec and Massoulié, Epidemic information dissemination in
 * distributed systems, 2004
 */
import { create } from "@bufbuild/protobuf"
import type { NodeId, QuorumSystem } from "quorate"
import { DataSchema, Gossip } from "./gen/gossip/v1/gossip_quorate.ts"

interface RandomContext {
  readonly self: NodeId
  readonly system: QuorumSystem
  readonly random: (label: number) => number
}

/** @param fanOut each node tells so many others */
export const gossip = (fanOut: number) => {
  // `random` draws a number for each member, anew for each call.
  const some = ({ self, system, random }: RandomContext): ReadonlyArray<NodeId> =>
    system.members
      .filter((node) => node !== self)
      .sort((a, b) => random(a) - random(b))
      .slice(0, fanOut)
  return Gossip.protocol(
    {
      state: () => ({ latest: create(DataSchema) }),
      record: DataSchema,
      evolve: (state, data) => void (state.latest = data)
    },
    {
      spread: ({ message: data, persist, forward, reply, ...chance }) => [
        persist(data),
        forward.push(data, { to: some(chance) }),
        reply({})
      ],
      push: {
        heard: {
          // Acts once. In a group whose nodes may lie, one of these is correct.
          oneCorrect: ({ votes: { message: data }, persist, forward, ...chance }) => [
            persist(data),
            forward.push(data, { to: some(chance) })
          ]
        }
      },
      latest: ({ state, reply }) => reply(state.latest)
    }
  )
}
