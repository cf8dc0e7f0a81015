/** Tests which replies a PBFT client accepts, for groups of 4 to 10 replicas. */
import { create, toBinary } from "@bufbuild/protobuf"
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { Store, ValueSchema } from "../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import { OutcomeSchema } from "../../gen/quorate/v1/invocation_pb.ts"

const { get } = StateMachine.client(Store, Pbft)
const result = (value: string) => {
  const response = toBinary(ValueSchema, create(ValueSchema, { value }))
  return { content: toBinary(OutcomeSchema, create(OutcomeSchema, { response })) }
}

it.effect("5.1: f Byzantine and f lagging replicas cannot determine the result of a read", () =>
  Effect.gen(function* () {
    for (let nodes = 4; nodes <= 10; nodes++) {
      const f = Math.floor((nodes - 1) / 3)
      // A quorum executed the last write, so it must share more than f of the matching replicas.
      const isAccepted = (count: number) => 2 * count - nodes > f
      for (let old = 0; old <= nodes; old++) {
        const group = Pbft.mock(
          {
            read: (_, node) => result(node <= old ? "old" : "new"),
            submit: (_, node) => result(node <= f ? "lie" : "ordered")
          },
          { nodes }
        )
        const { value } = yield* Effect.provide(get({ key: "x" }), group)
        const read = isAccepted(old) ? "old" : isAccepted(nodes - old) ? "new" : "ordered"
        assert.strictEqual(value, read, `${old} of ${nodes} nodes are old`)
      }
    }
  })
)
