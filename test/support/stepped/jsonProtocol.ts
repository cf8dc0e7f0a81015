/** Defines protocols and requests for a `SteppedGroup` without generated code, using JSON. */

import type {
  AnyHandler,
  Codec,
  ProtocolSpec,
  StatefulSpec
} from "../../../src/server/engine/types/protocol.ts"
import { decodeLane, makeSessionKey } from "../../../src/wire/messages/laneKey.ts"
import { type CallKind, getMethodId, type Request } from "../../../src/wire/messages/message.ts"

/** Encodes messages as JSON. As in protobuf, empty input decodes to an empty message. */
export const jsonCodec: Codec = {
  encode: (message) =>
    latin1Bytes(
      JSON.stringify(message, (_, v) =>
        v instanceof Uint8Array
          ? { hex: decodeLane(v) }
          : typeof v === "bigint"
            ? { big: String(v) }
            : v
      )
    ),
  decode: (bytes) =>
    JSON.parse(Buffer.from(bytes).toString("latin1") || "{}", (_, v) => {
      if (typeof v?.big === "string") return BigInt(v.big)
      return typeof v?.hex === "string" ? latin1Bytes(v.hex) : v
    })
}
export const latin1Bytes = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, "latin1"))

export interface Methods {
  readonly [name: string]: readonly [
    call: CallKind,
    handler: AnyHandler,
    options?: {
      readonly forwards?: ReadonlyArray<string>
      readonly replies?: ReadonlyArray<string>
    }
  ]
}

export const makeProtocol = (
  name: string,
  methods: Methods,
  stateful?: StatefulSpec
): ProtocolSpec => {
  const phases = Object.keys(methods).filter((m) => methods[m]![0] === "phase")
  const calls = Object.keys(methods).filter((m) => methods[m]![0] === "multiparty")
  return {
    name,
    methods: Object.entries(methods).map(([method, [call, handler, options]]) => ({
      name: method,
      fullName: `${name}/${method}`,
      call,
      input: jsonCodec,
      output: jsonCodec,
      forwards: options?.forwards ?? (call === "multiparty" || call === "phase" ? phases : []),
      replies: options?.replies ?? (call === "phase" ? calls : []),
      handler
    })),
    ...(stateful && { stateful })
  }
}

/** Bracha's reliable broadcast. @source Bracha, Asynchronous Byzantine agreement protocols, 1987 */
export const bracha = makeProtocol("rb", {
  broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
  echo: [
    "phase",
    {
      agreeOn: (m) => m.text,
      agreed: ({ votes, forward }) => forward.ready({ text: votes.value })
    }
  ],
  ready: [
    "phase",
    {
      agreeOn: (m) => m.text,
      agreed: {
        oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),
        quorum: ({ votes, reply }) => reply({ text: votes.value })
      }
    }
  ]
})

export const makeSession = (n: number, openedMs = 1_000): string =>
  makeSessionKey(openedMs, new Uint8Array(16).fill(n))

export const makeRequest = (
  protocol: string,
  method: string,
  message: object,
  more: Partial<Request> = {}
): Request => ({
  kind: "request",
  session: makeSession(1),
  index: 1,
  ackedBelow: 1,
  method: getMethodId(`${protocol}/${method}`),
  deadlineMs: 0,
  body: jsonCodec.encode(message),
  ...more
})
