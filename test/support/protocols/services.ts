/** Test protocols: reliable broadcast, and a service with every kind of method. */
import { Effect } from "effect"
import { Bracha } from "../../../apps/reliable-broadcast/bracha.ts"
import * as Rb from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { HandlerError } from "../../../src/protocol/HandlerError.ts"
import { Kv } from "../golden/ts/kv/v1/kv_quorate.ts"

export { ReliableBroadcast as broadcastDescriptor } from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_pb.ts"
export const ReliableBroadcast = Rb.ReliableBroadcast
export { Bracha, Kv }

const unused = () => ({ kind: "wait" }) as const
/** Handlers for the methods of {@link Kv} that a test does not call. */
export const unusedHandlers = {
  put: unused,
  get: unused,
  read: unused,
  info: unused,
  hint: unused,
  tell: unused,
  plain: unused,
  accept: unused,
  learn: unused
}

const bytes = (text: string): Uint8Array => Uint8Array.from(Buffer.from(text))

/** The messages that the one-way methods of a node received. */
export interface Received {
  readonly hints: Array<string>
  readonly told: Array<string>
  /** Keys of `read` calls whose Effects were interrupted. */
  readonly interrupted: Array<string>
}

/** Creates one node's handlers. A `read` of the key "never" does not complete. */
export const makeKv = (heard: Received = { hints: [], told: [], interrupted: [] }) =>
  Kv.protocol({
    put: ({ forward, message }) => forward.accept({ command: bytes(`put ${message.key}`) }),
    get: ({ forward, message }) => forward.accept({ command: bytes(message.key) }),
    read: ({ message, reply }) =>
      message.key === "never"
        ? Effect.onInterrupt(Effect.never, () =>
            Effect.sync(() => heard.interrupted.push(message.key))
          )
        : message.key === "missing"
          ? Effect.fail(new HandlerError({ code: "not_found", detail: "no such key" }))
          : Effect.succeed(reply({ value: bytes(message.key) })),
    info: ({ reply, self }) => reply({ value: bytes(`node ${self}`) }),
    hint: ({ message, ignore }) => {
      heard.hints.push(message.key)
      return ignore("heard")
    },
    tell: ({ message, ignore }) => {
      heard.told.push(message.key)
      return ignore("heard")
    },
    plain: ({ message, reply }) => reply({ value: bytes(message.key) }),
    accept: {
      agreeOn: (m) => m.command,
      agreed: ({ votes, forward }) => forward.learn({ command: votes.value })
    },
    learn: {
      agreeOn: (m) => m.command,
      agreed: ({ votes, reply }) =>
        Buffer.from(votes.value).toString().startsWith("put ")
          ? reply.put({ ok: true })
          : reply.get({ value: votes.value })
    }
  })

/** Bracha's broadcast, whose phases accept messages of up to `bodyBytesMax`. */
export const LargeBracha: typeof Bracha = {
  ...Bracha,
  spec: { ...Bracha.spec, methods: Bracha.spec.methods.map(({ maxBytes: _, ...method }) => method) }
}
