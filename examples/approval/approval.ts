import { Effect, Schedule } from "effect"
import { HandlerError } from "quorate"
import { ApprovalService } from "./gen/approval/v1/approval_quorate.ts"
import { Ledger, Sanctions } from "./services.ts"

export const screen = (payee: string) =>
  Sanctions.use((sanctions) => sanctions.isClear(payee)).pipe(
    Effect.timeout("2 seconds"),
    Effect.retry({ times: 2, schedule: Schedule.exponential("50 millis") }),
    Effect.mapError(() => new HandlerError({ code: "unavailable", detail: "screening is down" }))
  )

export const Approval = ApprovalService.protocol({
  // If the screening fails, this node abstains, but it still books what the others approve.
  submit: ({ message: payment, forward }) =>
    Effect.map(screen(payment.payee), (approved) => forward.vote({ payment, approved })),
  vote: { agreed: ({ votes, forward }) => forward.commit(votes.value) },
  commit: {
    agreed: {
      oneCorrect: ({ votes, forward }) => forward.commit(votes.value),
      // The node retries this Effect until it succeeds, even across restarts.
      quorum: ({ votes, call, reply }) =>
        Effect.gen(function* () {
          const { payment, approved } = votes.value
          const ledger = yield* Ledger
          if (approved && payment) yield* ledger.book(call.key, payment)
          return reply({ approved })
        })
    }
  }
})
