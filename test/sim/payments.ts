/**
 * Two versions of a state machine, for simulated rolling upgrades. The newer version adds a field
 * and an enum value to its operation, so a replica that ignored them would compute a different sum.
 */
import { create, createFileRegistry, type DescMessage, type Message } from "@bufbuild/protobuf"
import type { GenMessage } from "@bufbuild/protobuf/codegenv2"
import {
  FileDescriptorProtoSchema,
  FieldDescriptorProto_Type as Type
} from "@bufbuild/protobuf/wkt"
import * as Effect from "effect/Effect"
import type { StateMachine } from "quorate"
import { SumSchema } from "../../gen/pbft/v1/normal_pb.ts"

type Payment = Message<"payments.Payment"> & { amount: number; kind: number; tip: number }

export const REFUND = 1

const makeSchema = (isUpgraded: boolean): DescMessage => {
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
    ]
  })
  return createFileRegistry(file, () => undefined).getMessage("payments.Payment")!
}

export type Payments = StateMachine.StateMachine<
  { sum: number },
  GenMessage<Payment>,
  typeof SumSchema
>

export const oldPayments: Payments = {
  operation: makeSchema(false) as GenMessage<Payment>,
  result: SumSchema,
  initial: () => ({ sum: 100 }),
  apply: (state, { amount }) => ({ sum: (state.sum += amount) }),
  read: ({ sum }) => ({ sum })
}

export const newPayments: Payments = {
  ...oldPayments,
  operation: makeSchema(true) as GenMessage<Payment>,
  apply: (state, { amount, kind, tip }) => ({
    sum: (state.sum += kind === REFUND ? -amount : amount + tip)
  })
}

/** A client that uses the new field and the new enum value without waiting for the upgrade. */
export const makePrematureClient = <E, R>(
  submit: (payment: Partial<Omit<Payment, keyof Message>>) => Effect.Effect<unknown, E, R>
) =>
  Effect.forEach([{ tip: 5 }, { kind: REFUND }, { tip: 7 }, { kind: REFUND }], (added) =>
    submit({ amount: 10, ...added }).pipe(Effect.timeout(2_000), Effect.ignore, Effect.delay(500))
  )
