/** Runs a state machine without a protocol, to provide the handlers of a mock group. */
import { create } from "@bufbuild/protobuf"
import type { StateMachine } from "quorate"
import { CommandSchema, type Operation } from "../../../gen/quorate/v1/application_pb.ts"
import { LIMITS } from "../../../src/base/limits.ts"

type Request = Pick<Operation, "content">

const { stateBytesMax, bodyBytesMax } = LIMITS
const NOBODY = { clientKey: new Uint8Array(), isOperator: false, mayBackUp: false }

/** Returns `submit` and `read`, which share one state. A read must not wait for a change. */
export const makeLocalMachine = ({ spec }: StateMachine.StateMachine) => {
  const state = spec.initial()
  let index = 0
  return {
    submit: ({ content }: Request) =>
      spec.apply(state, create(CommandSchema, { content }), {
        lane: "slots",
        index: ++index,
        call: undefined,
        tentative: false,
        stateBytesMax,
        bodyBytesMax
      }),
    read: ({ content }: Request) => spec.read(state, { ...NOBODY, content, nowMs: 0 })!
  }
}
