/**
 * Epidemic broadcast in the "infect and die" model: when a node first receives the data, it
 * forwards the data to a few random peers, and never forwards it again.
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

/** @param fanOut the number of peers to which each node forwards the data */
export const gossip = (fanOut: number) => {
  // `random` returns one number per label, which is stable within a call and differs between calls.
  const pickPeers = ({ self, system, random }: RandomContext): ReadonlyArray<NodeId> =>
    system.members
      .filter((node) => node !== self)
      .sort((a, b) => random(a) - random(b))
      .slice(0, fanOut)
  return Gossip.protocol(
    { state: () => ({ latest: create(DataSchema) }) },
    {
      spread: ({ message: data, persist, forward, reply, ...context }) => [
        persist.latest(data),
        forward.push(data, { to: pickPeers(context) }),
        reply({})
      ],
      push: {
        heard: {
          // This fires once. With Byzantine faults, it waits until a sender is sure to be correct.
          oneCorrect: ({ votes: { message: data }, persist, forward, ...context }) => [
            persist.latest(data),
            forward.push(data, { to: pickPeers(context) })
          ]
        }
      },
      latest: ({ state, reply }) => reply(state.latest)
    }
  )
}
