/** A Byzantine Heterogeneous Paxos node. The nemesis starts it in place of `hetpaxos serve`. */
import { parseArgs } from "node:util"
import * as Layer from "effect/Layer"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Attack } from "quorate/testing"
import { log } from "../../../apps/hetpaxos/log.ts"
import { HetPaxos, hetpaxos } from "../../../apps/hetpaxos/protocol.ts"

const ATTACKS: { readonly [name: string]: Attack.Attack } = {
  silent: { toMember: () => undefined, toClient: () => undefined },
  // Half of the acceptors receive a different batch and a conflicting vote, and clients receive
  // corrupted replies.
  equivocate: {
    ...Attack.equivocate(HetPaxos, {
      propose: ({ value }) =>
        value.case === "batch"
          ? {
              value: {
                ...value,
                value: { ...value.value, requests: value.value.requests.slice(1) }
              }
            }
          : undefined,
      promiseOrVote: ({ refs }) => ({ refs: refs.toReversed() })
    }),
    toClient: (body) => body.map((byte, i) => (i === body.length - 1 ? byte ^ 1 : byte))
  },
  delay: { delayMs: 1_000 },
  flood: { copies: 100 }
}

const text = { type: "string" } as const
const { values } = parseArgs({
  options: { strategy: text, group: text, id: text, key: text, "data-dir": text }
})
const member = NodeGroup.layerMember(values.group!, Number(values.id), {
  dataDir: values["data-dir"]!,
  key: values.key
})
Replica.layer(hetpaxos(log)).pipe(
  Layer.provide(Layer.provideMerge(Attack.layer(ATTACKS[values.strategy!]!), member)),
  Layer.launch,
  runMain
)
