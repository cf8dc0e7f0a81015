import * as Effect from "effect/Effect"
import { linearizable, Models, operation } from "quorate/testing"
import { RegisterNode } from "../../../examples/register/node.ts"
import { read, write } from "../../../examples/register/register.ts"
import { defineSuite } from "../bug.ts"

const CLIENT = "examples/register/register.ts"
const NODE = "examples/register/node.ts"
const STALE_READ = /not linearizable\nclient \d+, .* ms: read → "/

const writer = (name: string) =>
  Effect.forEach([1, 2, 3, 4], (i) => operation("write", `${name}${i}`, write(`${name}${i}`)))
const reader = Effect.repeat(operation("read", null, read), { times: 7 })

export const suite = defineSuite(
  {
    protocol: RegisterNode,
    options: { nodes: 3, clients: [writer("a"), writer("b"), reader, reader] },
    property: (run) => linearizable(run.operations, Models.register(""))
  },
  {
    "register-no-write-back": {
      summary: "A read returns a value without storing it at a quorum",
      source: "Attiya, Bar-Noy and Dolev, 1995",
      edits: { [CLIENT]: [["yield* register.update(found)", ""]] },
      violation: STALE_READ,
      isRare: true
    },
    "register-value-not-persisted": {
      summary: "A node keeps its value only in memory",
      source: "Michael et al., 2017",
      edits: {
        [NODE]: [
          ["state: () =>", "volatile: () =>"],
          ["state, persist, reply", "state, update, reply"],
          ["persist.newest", "update.newest"]
        ]
      },
      violation: STALE_READ
    },
    "register-timestamp-reused": {
      summary: "Concurrent writers use the same timestamp",
      source: "Lynch and Shvartsman, 1997",
      edits: { [CLIENT]: [["tiebreaker: yield* Random.next", "tiebreaker: 0"]] },
      violation: STALE_READ,
      isRare: true
    }
  }
)
