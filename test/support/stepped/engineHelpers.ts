/** Shorthands for the engine's unit tests, which run on a `SteppedGroup`. */
import type { Limits } from "../../../src/base/limits.ts"
import type { Input } from "../../../src/server/engine/types/input.ts"
import type { Output } from "../../../src/server/engine/types/output.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import type { WalEntry } from "../../../src/server/engine/types/walRecord.ts"
import {
  getMethodId,
  type PeerMessage,
  type PhaseMessage,
  type Request
} from "../../../src/wire/messages/message.ts"
import { jsonCodec, makeRequest, makeSession } from "./jsonProtocol.ts"
import { SteppedGroup } from "./steppedGroup.ts"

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

export const receive = (
  nodes: SteppedGroup,
  to: number,
  from: number,
  message: PeerMessage
): void => nodes.input(to, { kind: "message", from, message })

/** Returns a node's WAL entries of one kind, oldest first. */
export const getLogEntries = <K extends WalEntry["kind"]>(
  nodes: SteppedGroup,
  id: number,
  kind: K
): ReadonlyArray<Extract<WalEntry, { kind: K }>> =>
  nodes
    .logEntries(id)
    .filter((entry): entry is Extract<WalEntry, { kind: K }> => entry.kind === kind)

/** Boots only node 1 of three, and returns functions that step its engine directly. */
export const makeSingleEngine = (protocol: ProtocolSpec, limits: Partial<Limits> = {}) => {
  const group = new SteppedGroup(protocol, 3, "crash", limits, { start: false })
  group.boot(1)
  const engine = group.engines.get(1)!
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
