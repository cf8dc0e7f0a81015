/** Helpers for unit tests of the engine. */
import { LIMITS } from "../../../src/base/limits.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { Engine } from "../../../src/server/engine.ts"
import type { Input } from "../../../src/server/types/input.ts"
import type { Output } from "../../../src/server/types/output.ts"
import type { ProtocolSpec } from "../../../src/server/types/protocol.ts"
import type { WalEntry } from "../../../src/server/types/walRecord.ts"
import {
  getMethodId,
  type PeerMessage,
  type PhaseMessage,
  type Request
} from "../../../src/wire/messages/message.ts"
import { type EngineGroup, jsonCodec, makeRequest, makeSession } from "./jsonProtocol.ts"

/** Returns a request to broadcast `m<index>`. */
export const broadcastRequest = (index: number, more: Partial<Request> = {}): Request =>
  makeRequest("rb", "broadcast", { text: `m${index}` }, { index, ...more })

/** Returns an echo of "a" for the first call of session 1. */
export const echo = (sequence: number, more: Partial<PhaseMessage> = {}): PhaseMessage => ({
  kind: "phase",
  sequence: sequence,
  lane: makeSession(1),
  index: 1,
  method: getMethodId("rb/echo"),
  round: 0,
  ackedBelow: 1,
  body: jsonCodec.encode({ text: "a" }),
  ...more
})

export const receive = (nodes: EngineGroup, to: number, from: number, message: PeerMessage): void =>
  nodes.input(to, { kind: "message", from, message })

/** Returns a node's WAL entries of one kind, oldest first. */
export const getLogEntries = <K extends WalEntry["kind"]>(
  nodes: EngineGroup,
  id: number,
  kind: K
): ReadonlyArray<Extract<WalEntry, { kind: K }>> =>
  nodes.logs
    .get(id)!
    .flatMap((record) => record.entries)
    .filter((entry): entry is Extract<WalEntry, { kind: K }> => entry.kind === kind)

/** Returns the sorted indexes of the calls for which node `id` has logged a final reply. */
export const getFinalIndexes = (nodes: EngineGroup, id: number): ReadonlyArray<number> =>
  getLogEntries(nodes, id, "final")
    .map(({ index }) => index)
    .sort((a, b) => a - b)

/** Creates a single engine that treats a handler result of the form `{ effect }` as an Effect. */
export const makeSingleEngine = (protocol: ProtocolSpec, limits: Partial<typeof LIMITS> = {}) => {
  const engine = new Engine({
    self: 1,
    system: makeQuorumSystem([1, 2, 3], "crash"),
    protocols: [protocol],
    limits: { ...LIMITS, ...limits },
    isEffect: (value: any) => value?.effect !== undefined
  })
  engine.step({ kind: "started", atMs: 2_000, expiryWatermarkMs: 0 })
  const step = (input: any): ReadonlyArray<Output> =>
    engine.step({ atMs: 2_000, ...input } as Input)
  const codes = (input: any) =>
    step(input).flatMap((o) => (o.kind === "reply" ? [o.reply.code ?? "answer"] : []))
  const call = (method: string, index: number, more: Partial<Request> = {}) => ({
    kind: "request",
    route: 1,
    request: makeRequest(protocol.name, method, {}, { index, ...more })
  })
  return { engine, step, codes, call }
}
