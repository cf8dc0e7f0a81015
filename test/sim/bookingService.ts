/**
 * Two versions of one .proto file, with the classes that `protoc-gen-quorate` would generate. One
 * Buf workspace cannot hold both versions, so their descriptors are built here.
 *
 * The newer version adds the field `memo`, the call `Refund`, and the phases `Audit` and `Seal`.
 */
import { create, createFileRegistry, type Message, setExtension } from "@bufbuild/protobuf"
import {
  FileDescriptorProtoSchema,
  MethodOptionsSchema,
  FieldDescriptorProto_Type as Type
} from "@bufbuild/protobuf/wkt"
import { Service } from "quorate"
import { Call, call, signed } from "../../gen/quorate/v1/options_pb.ts"

const PAYMENT = ".booking.Payment"

const makeMethod = (name: string, kind: Call, isSigned = false) => {
  const options = create(MethodOptionsSchema)
  setExtension(options, call, kind)
  setExtension(options, signed, isSigned)
  return { name, inputType: PAYMENT, outputType: PAYMENT, options }
}

const makeDescriptor = (isNew: boolean) => {
  const added = <Item>(...items: Array<Item>) => (isNew ? items : [])
  const field = [
    { name: "cents", number: 1, type: Type.INT32 },
    ...added({ name: "memo", number: 2, type: Type.STRING })
  ]
  const method = [
    makeMethod("Submit", Call.MULTIPARTY),
    makeMethod("Vote", Call.PHASE),
    makeMethod("Commit", Call.PHASE),
    ...added(
      makeMethod("Refund", Call.MULTIPARTY),
      makeMethod("Audit", Call.PHASE),
      makeMethod("Seal", Call.PHASE, true)
    )
  ]
  const file = create(FileDescriptorProtoSchema, {
    name: "booking.proto",
    package: "booking",
    syntax: "proto3",
    messageType: [{ name: "Payment", field }],
    service: [{ name: "Booking", method }]
  })
  return createFileRegistry(file, () => undefined).getService("booking.Booking")!
}

type OldPayment = Message<"booking.Payment"> & { cents: number }
type OldPhase = Service.Phase<OldPayment, "vote" | "commit", "submit">

export class OldBooking extends Service.make<
  OldBooking,
  {
    readonly submit: Service.Multiparty<OldPayment, OldPayment, "vote" | "commit">
    readonly vote: OldPhase
    readonly commit: OldPhase
  },
  { readonly submit: Service.MultipartyCall<OldPayment, OldPayment> }
>()(makeDescriptor(false)) {}

type Payment = OldPayment & { memo: string }
type PhaseName = "vote" | "commit" | "audit" | "seal"
type CallName = "submit" | "refund"

export class NewBooking extends Service.make<
  NewBooking,
  { readonly [Name in CallName]: Service.Multiparty<Payment, Payment, PhaseName> } & {
    readonly [Name in PhaseName]: Service.Phase<Payment, PhaseName, CallName>
  },
  { readonly [Name in CallName]: Service.MultipartyCall<Payment, Payment> }
>()(makeDescriptor(true)) {}
