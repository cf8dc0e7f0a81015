/**
 * What peers and later runs must compute identically: keys, signed bytes, digests and the layout of
 * a state. The other tests miss a change to these, because all of their nodes share it. See
 * frozen.ts.
 */
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf"
import { type StateMachine, Table } from "quorate"
import { hetpaxos } from "quorate/hetpaxos"
import { paxos } from "quorate/paxos"
import { pbft } from "quorate/pbft"
import { expect, it } from "vitest"
import { makeCommand, put, putWithTtl } from "../../apps/paxos/kv/commands.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { Seats } from "../../examples/seats/gen/seats/v1/seats_pb.ts"
import { Store } from "../../gen/paxos/v1/store_pb.ts"
import { CommandSchema } from "../../gen/quorate/v1/application_pb.ts"
import { StatementSchema } from "../../gen/quorate/v1/membership_pb.ts"
import { concatAll, toHex } from "../../src/base/bytes.ts"
import { sha256 } from "../../src/base/sha256.ts"
import { digestRequesters } from "../../src/group/linkPolicy.ts"
import * as secret from "../../src/platform-node/cluster/sharedSecret.ts"
import { encodeCall } from "../../src/protocol/stateMachine/encoding.ts"
import { make } from "../../src/protocol/stateMachine/make.ts"
import { toSnapshot } from "../../src/protocol/stateMachine/state.ts"
import { describeProtocols } from "../../src/server/engine/describeProtocols.ts"
import { encodeBlock, FILLER, splitRecord, WAL_VERSION } from "../../src/server/wal/format.ts"
import { RECORD_VERSION } from "../../src/server/wal/recordCodec.ts"
import { makeBlob } from "../../src/state/blob.ts"
import { encodeState } from "../../src/state/stateCodec.ts"
import { LINK_VERSION } from "../../src/wire/channelHello.ts"
import { buildMerkleBatch } from "../../src/wire/merkleBatch.ts"
import { encodeLane, makeSessionKey, makeStopSignSession } from "../../src/wire/messages/laneKey.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import * as signed from "../../src/wire/signedBytes.ts"
import {
  encodeStatementPreimage,
  HANDOVER,
  makeStatement,
  signStatement
} from "../../src/wire/statement.ts"
import { readSampleLines } from "./frozen.ts"

/** Returns bytes that look random, but are always the same. */
const makeBytes = (length: number): Uint8Array =>
  concatAll(
    Array.from({ length: Math.ceil(length / 32) }, (_, i) => sha256(Uint8Array.of(i)))
  ).slice(0, length)

const SECRET = "a secret of sufficient length"
const [KEY, BODY] = [makeBytes(32), makeBytes(5)]
const SCOPE = { digest: KEY, epoch: 3 }
const SESSION = makeSessionKey(1_764_000_000_000, makeBytes(16))
const VOTE = { lane: "slots", index: 4, round: 5, method: 6, author: 2, body: BODY }
const STATEMENT = makeStatement(HANDOVER, { number: 3, digest: KEY }, { next: BODY })
const BATCH = buildMerkleBatch([1, 2, 3].map(makeBytes))

const WIRE = {
  "pre-shared-key": secret.deriveKeys(SECRET)[0].name,
  "client-key": secret.formatClientKey(SECRET),
  "operator-seed": secret.deriveOperatorSeed(secret.deriveKeys(SECRET)[0]),
  "anonymous-key": signed.deriveAnonymousKey(KEY),
  "method-id": getMethodId("kv.v1.Store/Get"),
  session: signed.computeSessionDigest(KEY, KEY, makeBytes(16), 1_764_000_000_000),
  "stop-sign-session": encodeLane(makeStopSignSession(BODY)),
  announcement: signed.encodeAnnouncementPreimage("group", "host:1"),
  request: signed.encodeRequestPreimage(SCOPE, { ...VOTE, session: SESSION }),
  vote: signed.encodePhasePreimage(SCOPE, VOTE),
  share: signed.encodeThresholdPreimage(SCOPE, VOTE),
  "merkle-batch": concatAll([BATCH.root, ...BATCH.signatures(makeBytes(64))]),
  statement: encodeStatementPreimage(STATEMENT),
  "signed-statement": toBinary(StatementSchema, signStatement(STATEMENT, 258)),
  requesters: concatAll([digestRequesters("any"), digestRequesters([toHex(KEY)])]),
  "snapshot-manifest": makeBlob(makeBytes(4_096), 256).manifest,
  "paxos-hello": describeProtocols([paxos(store).spec]),
  "pbft-hello": describeProtocols([pbft(store).spec]),
  "hetpaxos-hello": describeProtocols([hetpaxos(store).spec])
}

/** Returns the snapshot of a service after an operator has made the calls. */
const takeSnapshot = (
  { spec }: StateMachine.StateMachine,
  calls: ReadonlyArray<MessageInitShape<typeof CommandSchema> & { $typeName?: undefined }>
): Uint8Array => {
  const state = spec.initial()
  const limits = { stateBytesMax: 1_000_000, bodyBytesMax: 100_000 }
  for (const [index, call] of calls.entries()) {
    const caller = { clientKey: KEY, isOperator: true, timeMs: 1_000_000 }
    const context = { lane: "log", index, call: { key: `${index}` }, tentative: false, ...limits }
    spec.apply(state, create(CommandSchema, { ...call, ...caller }), context)
  }
  return encodeState(toSnapshot(state as object))
}

const expiring = make(Seats, {
  initial: () => ({ users: new Table<string>() }),
  writes: {
    hold: (_, { seat, user }, { setUntil }) => {
      setUntil("users", seat, user, 2_000_000)
      return { seat, user }
    },
    confirm: () => ({})
  },
  reads: { get: () => ({}) }
})
const ROLE = makeCommand({ case: "grant", value: { client: KEY, write: true, prefix: BODY } })
const table = new Table<number>()
table.set("a", 1)

/** The record contains a block's magic number, so the log splits it. */
const RECORD = concatAll([BODY, concatAll(encodeBlock([splitRecord(BODY)], 1, 2)), BODY])

const DISK = {
  "plain-data": encodeState([
    [undefined, null, false, true, 300, -300, 0.5, 2n ** 70n, -(2n ** 70n), "é", "\ud800", BODY],
    [new Map([[1, 2]]), new Set([3]), { a: 4 }, table, new Date(5)]
  ]),
  "service-state": takeSnapshot(expiring, [
    encodeCall(Seats.method.hold, { seat: "A1", user: "ann" }, { idempotencyKey: "order-17" })
  ]),
  "key-value-state": takeSnapshot(
    store,
    [put("a", "1"), putWithTtl("b", "2", 60), ROLE].map((it) =>
      encodeCall(Store.method.execute, it)
    )
  ),
  "split-record": concatAll(encodeBlock([splitRecord(RECORD)], 1, 2)),
  "checkpoint-block": concatAll(encodeBlock([splitRecord(BODY)], 1, 2, true)),
  filler: FILLER
}

it.each([
  [`wire-derivations-${LINK_VERSION}.txt`, WIRE],
  [`disk-derivations-${WAL_VERSION}.${RECORD_VERSION}.txt`, DISK]
])("%s lists the same values", async (file, values) => {
  const lines = Object.entries(values).map(
    ([name, value]) =>
      `${name} ${value instanceof Uint8Array ? toHex(value) : JSON.stringify(value)}`
  )
  expect(lines).toEqual(await readSampleLines(file, () => lines))
})
