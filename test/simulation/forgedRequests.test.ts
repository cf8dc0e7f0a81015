/** A faulty leader cannot order a request that the group has not authorized, in any protocol. */

import { describe, expect, it } from "vitest"
import { concatAll, NO_BYTES, toBigEndian } from "../../src/base/bytes.ts"
import { sha256 } from "../../src/base/sha256.ts"
import { ClientKey } from "../../src/client/clientKey.ts"
import { wrapHandlers } from "../../src/server/engine/handlers/wrapHandlers.ts"
import { encodeCalls, simulate } from "../../src/testing/internal.ts"
import { SimKeys } from "../../src/testing/simulator/network/simKeys.ts"
import { encodeLane, makeStopSignSession } from "../../src/wire/messages/laneKey.ts"
import type { SignedRequest } from "../../src/wire/messages/signedMessage.ts"
import {
  ENDORSEMENT,
  encodeStatementPreimage,
  encodeStopSign,
  makeStatement
} from "../../src/wire/statement.ts"
import { RUNS } from "../sim/protocols.ts"
import { findSeed } from "../support/seeds.ts"

const scope = { digest: sha256(Uint8Array.of(1)), epoch: 0 }
const next = Uint8Array.of(2)
const endorsement = makeStatement(ENDORSEMENT, { ...scope, number: 1 }, { next })

/** Returns a stop sign whose proof names these members, but only node `faulty` has signed. */
const makeStopSign = (faulty: number, signers: ReadonlyArray<number>) => {
  const signature = new SimKeys()
    .signer(`node ${faulty}`)
    .sign(encodeStatementPreimage(endorsement))
  const proof = concatAll(signers.flatMap((node) => [toBigEndian(node, 2), signature]))
  const fields = { body: encodeStopSign(next), clientKey: NO_BYTES, nonce: NO_BYTES }
  return { session: encodeLane(makeStopSignSession(next)), index: 1, ...fields, signature: proof }
}

const makeUnlisted = ({ method, body }: SignedRequest) => {
  const signer = new SimKeys().signer("stranger")
  const random = (length: number) => new Uint8Array(length)
  const key = new ClientKey({ scope, publicKey: signer.publicKey, signer, random, members: 4 })
  const session = key.createSession(1)
  const at = { session, index: 1, ackedBelow: 1, method, deadlineMs: 0, body }
  return {
    session: encodeLane(session),
    index: 1,
    ...key.attachProof({ kind: "request", ...at }).proof
  }
}

const FORGERIES: Record<string, (faulty: number, genuine: SignedRequest) => object> = {
  "an unsigned stop sign": (faulty) => makeStopSign(faulty, []),
  "a stop sign that it has signed alone": (faulty) => makeStopSign(faulty, [faulty]),
  "a stop sign that it has signed twice": (faulty) => makeStopSign(faulty, [faulty, faulty]),
  "a stop sign with another member's forged signature": (faulty) =>
    makeStopSign(faulty, [faulty, 4]),
  "a request from an unlisted client": (_, genuine) => makeUnlisted(genuine)
}

/** Prepends a forgery to each list of requests in a message. */
const inject = (value: any, forge: (genuine: SignedRequest) => object): any => {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return value
  if (Array.isArray(value)) return value.map((item) => inject(item, forge))
  if (value.requests?.length > 0)
    return {
      ...value,
      requests: [{ ...value.requests[0], ...forge(value.requests[0]) }, ...value.requests]
    }
  return Object.fromEntries(Object.entries(value).map(([name, it]) => [name, inject(it, forge)]))
}

describe.each([
  ["pbft", 1],
  ["hetpaxos-homogeneous", 2],
  ["hotstuff", 1],
  ["mysticeti", 2],
  ["simplex", 2],
  ["tendermint", 2]
])("%s", (name, faulty) => {
  it.each(Object.entries(FORGERIES))("rejects a leader's proposal of %s", (_, forge) => {
    const { calls, ...protocol } = RUNS[name]!
    const run = { ...protocol, choices: encodeCalls(protocol.spec, calls) }
    const byzantineSpec = wrapHandlers(
      run.spec,
      (handler) => (context) => inject(handler(context), (genuine) => forge(faulty, genuine))
    )
    findSeed("a forged proposal that node 4 rejects", 40, (seed) => {
      const { failure, nodes } = simulate({
        ...run,
        seed,
        faults: "none",
        crash: false,
        byzantine: [faulty],
        byzantineSpec
      })
      expect(failure).toBeUndefined()
      return "bad_signature" in nodes[3]!.running!.engine.status.counters
    })
  })
})
