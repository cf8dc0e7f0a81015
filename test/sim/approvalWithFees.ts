/** The approval example, in which booking Ann's payment also submits a fee, as a nested call. */
import { Effect, Layer } from "effect"
import { Approval } from "../../examples/approval/approval.ts"
import { ApprovalService } from "../../examples/approval/gen/approval/v1/approval_quorate.ts"
import { Ledger, Unavailable } from "../../examples/approval/services.ts"
import { makeStubs, options } from "../../examples/approval/stubs.ts"

const FEE = { payee: "ann", cents: 1 }

const submitFee = ApprovalService.use(({ submit }) => submit(FEE)).pipe(
  Effect.mapError((cause) => new Unavailable({ cause }))
)

/** A node's layer has the clients of its own services, although its type cannot say so. */
const withFees = Layer.effect(
  Ledger,
  Effect.map(Ledger, ({ book }) => ({
    book: (key, payment) =>
      Effect.andThen(
        book(key, payment),
        payment.payee === "ann" && payment.cents > FEE.cents
          ? (Effect.asVoid(submitFee) as Effect.Effect<void, Unavailable>)
          : Effect.void
      )
  }))
)

export const approvalWithFees = {
  spec: Approval.spec,
  model: "byzantine",
  guarantees: { totality: true, quorums: true },
  nodes: options.nodes,
  calls: options.calls,
  allowBlocking: true,
  handlerClient: Approval["~quorate/Protocol"].client,
  stubs: (node: number) => {
    const { layer, state } = makeStubs()(node)
    return { layer: Layer.provideMerge(withFees, layer), state }
  }
} as const
