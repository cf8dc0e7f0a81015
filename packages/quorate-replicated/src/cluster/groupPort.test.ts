import { create, toBinary } from "@bufbuild/protobuf"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { expect, it, vi } from "vitest"
import { Paxos } from "../../../../apps/paxos/protocol.ts"
import { CallError } from "../../../../src/client/effect/CallError.ts"
import type { GroupConfig } from "../../../../src/group/Group.ts"
import type { Reconfigurator } from "../../../../src/runtime/host/Reconfigurator.ts"
import { AppliedIndexSchema } from "../gen/replicated/v1/replicated_quorate.ts"
import { PaxosGroupPort } from "./groupPort.ts"

it.each([{ reason: "epoch_ended" }, { code: "canceled" }])(
  "PaxosGroupPort retries a read that fails with %o because its epoch ended",
  async (fields) => {
    const content = toBinary(AppliedIndexSchema, create(AppliedIndexSchema, { index: 7n }))
    const read = vi
      .fn()
      .mockReturnValueOnce(Effect.fail(Object.setPrototypeOf({ ...fields }, CallError.prototype)))
      .mockReturnValue(Effect.succeed([{ message: { content } }]))
    const clients = () => Context.make(Paxos, { read } as never)
    const port = new PaxosGroupPort(1, {} as GroupConfig, new AbortController().signal)
    port.reconfigurator = { clients } as object as Reconfigurator
    expect(await port.readIndex()).toBe(7)
  }
)
