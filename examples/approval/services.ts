import { Context, Data, type Effect } from "effect"
import type { Payment } from "./gen/approval/v1/approval_pb.ts"

export class Unavailable extends Data.TaggedError("Unavailable")<{ readonly cause: unknown }> {}

/** A company's screening of payees. */
export class Sanctions extends Context.Service<
  Sanctions,
  { readonly isClear: (payee: string) => Effect.Effect<boolean, Unavailable> }
>()("Sanctions") {}

/** A company's database. Booking a key that is already booked must have no effect. */
export class Ledger extends Context.Service<
  Ledger,
  { readonly book: (key: string, payment: Payment) => Effect.Effect<void, Unavailable> }
>()("Ledger") {}
