/** An injected bug for stateful protocols: a node that loses durable state when it restarts. */
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"

const FORGET = {}
/** No protobuf message is encoded as a single zero byte. */
const isForget = (bytes: Uint8Array): boolean => bytes.length === 1 && bytes[0] === 0

/** Returns a protocol whose nodes apply `forget` to their durable state whenever they start. */
export const withAmnesia = (spec: ProtocolSpec, forget: (state: any) => void): ProtocolSpec => {
  const { record, evolve, onStart } = spec.stateful!
  return {
    ...spec,
    stateful: {
      ...spec.stateful,
      record: {
        encode: (value) => (value === FORGET ? Uint8Array.of(0) : record!.encode(value)),
        decode: (bytes) => (isForget(bytes) ? FORGET : record!.decode(bytes))
      },
      evolve: (state, value) => (value === FORGET ? forget(state) : evolve!(state, value)),
      onStart: (context) => [{ kind: "persist", record: FORGET }, onStart?.(context) ?? []]
    }
  }
}
