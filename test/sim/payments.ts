/**
 * Two versions of a state machine, for simulated rolling upgrades. The newer version adds a field
 * and an enum value to its request, so a replica that ignored them would compute a different sum.
 */
import { create, createFileRegistry, type Message } from "@bufbuild/protobuf"
import type { GenMessage, GenService } from "@bufbuild/protobuf/codegenv2"
import {
  FileDescriptorProtoSchema,
  MethodOptions_IdempotencyLevel as IdempotencyLevel,
  FieldDescriptorProto_Type as Type
} from "@bufbuild/protobuf/wkt"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"

type Payment = Message<"payments.Payment"> & { amount: number; kind: number; tip: number }

type Method = { methodKind: "unary"; input: GenMessage<Payment>; output: GenMessage<Payment> }
type Payments = GenService<{ pay: Method; getSum: Method }>

export const REFUND = 1
const TYPES = { inputType: ".payments.Payment", outputType: ".payments.Payment" }
const READ = { idempotencyLevel: IdempotencyLevel.NO_SIDE_EFFECTS }

const makeService = (isUpgraded: boolean) => {
  const added = <Item>(item: Item) => (isUpgraded ? [item] : [])
  const file = create(FileDescriptorProtoSchema, {
    name: "payments.proto",
    package: "payments",
    syntax: "proto3",
    enumType: [
      {
        name: "Kind",
        value: [{ name: "CHARGE", number: 0 }, ...added({ name: "REFUND", number: REFUND })]
      }
    ],
    messageType: [
      {
        name: "Payment",
        field: [
          { name: "amount", number: 1, type: Type.INT32 },
          { name: "kind", number: 2, type: Type.ENUM, typeName: ".payments.Kind" },
          ...added({ name: "tip", number: 3, type: Type.INT32 })
        ]
      }
    ],
    service: [
      {
        name: "Payments",
        method: [
          { name: "Pay", ...TYPES },
          { name: "GetSum", ...TYPES, options: READ }
        ]
      }
    ]
  })
  return createFileRegistry(file, () => undefined).getService("payments.Payments") as Payments
}

/** Both methods return the sum as their `amount`. */
export const OldPayments = makeService(false)
export const NewPayments = makeService(true)

export const newDefinition: StateMachine.Definition<Payments, { sum: number }> = {
  initial: () => ({ sum: 100 }),
  writes: {
    pay: (state, { amount, kind, tip }) => ({
      amount: (state.sum += kind === REFUND ? -amount : amount + tip)
    })
  },
  reads: { getSum: ({ sum }) => ({ amount: sum }) }
}
export const newPayments = StateMachine.make(NewPayments, newDefinition)

export const oldPayments = StateMachine.make(OldPayments, {
  ...newDefinition,
  writes: { pay: (state, { amount }) => ({ amount: (state.sum += amount) }) }
})

/**
 * A client that uses the new field and the new enum value without waiting for the upgrade. Each of
 * those payments follows two ordinary ones, which share a bundle.
 */
export const makePrematureClient = <E, R>(
  pay: (payment: Partial<Omit<Payment, keyof Message>>) => Effect.Effect<unknown, E, R>
) =>
  Effect.forEach([{ tip: 5 }, { kind: REFUND }, { tip: 7 }, { kind: REFUND }], (added) =>
    Effect.forEach([{}, {}, added], (fields) => Effect.ignore(pay({ amount: 10, ...fields })), {
      concurrency: "unbounded"
    }).pipe(Effect.timeout(2_000), Effect.ignore, Effect.delay(500))
  )
