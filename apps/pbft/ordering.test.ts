import { fromBinary, toBinary } from "@bufbuild/protobuf"
import { it } from "@effect/vitest"
import type { Attack } from "quorate/testing"
import { ProposalSchema } from "../../gen/pbft/v1/pbft_pb.ts"
import { expectTolerated, writer } from "../../test/simulation/pbft/byzantine.ts"

/** Proposes the null batch, which every replica knows, to all backups except node 2. */
const attack: Attack.Attack = {
  toMember: ({ phase, to, body }) => {
    if (phase !== "prePrepare" || to === 2) return body
    const { batch: _, ...proposal } = fromBinary(ProposalSchema, body)
    return toBinary(ProposalSchema, proposal)
  }
}

it.effect("4.2: a backup prepares only one batch, even if f + 1 replicas prepare another", () =>
  expectTolerated({ attack, seed: 4, clients: [writer("a", 1)] })
)
