/**
 * Finding 5: a Byzantine primary chooses its batch's timestamp, so it can search for two batches
 * for the same slot for which node 2's votes have the same digest. If it finds a collision, node
 * 2's signature on one vote is also valid for the other.
 */
import { hash } from "node:crypto"
import { create, toBinary } from "@bufbuild/protobuf"
import { Proof } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { BatchSchema, VoteSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import { type GroupConfig, parseGroup } from "../../../src/group/Group.ts"
import { nodeVerifier, parseSigner, verify } from "../../../src/platform-node/keys/nodeKeys.ts"
import { BatchSigner } from "../../../src/server/signing/batchSigner.ts"
import {
  getMethodId,
  type MethodId,
  type PhaseMessage
} from "../../../src/wire/messages/message.ts"
import { encodePhasePreimage } from "../../../src/wire/signedBytes.ts"
import { printAndExit } from "./attackedGroup.ts"

/** With 4-byte digests, this many tries miss a collision with probability e^-32. */
const TRIES = 2 ** 19
const SIGNATURE_BYTES = 64
const PREPARE = "pbft.v1.Pbft/Prepare"
const START_MS = 1_700_000_000_000
const SLOT = 7

const pairs = [1, 2, 3, 4].map(() => NodeGroup.generateKey())
const nodes = pairs.map(({ publicKey: key }, i) => {
  return { id: i + 1, address: `127.0.0.1:${7001 + i}`, key }
})
const config: GroupConfig = { group: "forked", faults: "byzantine", durable: true, nodes }
const group = parseGroup(config, "forked")
if (!("keys" in group)) throw group
const scope = { digest: group.digest, epoch: 0 }
const place = { lane: "slots", index: SLOT, method: getMethodId(PREPARE), round: 0 }

const batchAt = (timeMs: number): Buffer =>
  Buffer.from(toBinary(BatchSchema, create(BatchSchema, { timeMs })))
/** Returns the vote for an empty batch. */
const voteFor = (timeMs: number, slot = SLOT): Uint8Array => {
  const digest = hash("sha256", batchAt(timeMs), "buffer")
  return toBinary(VoteSchema, create(VoteSchema, { slot, digest }))
}

/** Signs the vote as a correct node does, in a batch with another message from the same turn. */
const signed = (author: number, body: Uint8Array): Uint8Array => {
  const signer = parseSigner(pairs[author - 1]!.privateKey)!
  const signing = new BatchSigner({
    self: author,
    keyring: { scope, keys: group.keys, signer, verifier: nodeVerifier },
    methods: new Map<MethodId, any>([[place.method, { signed: true }]]),
    send: () => {}
  })
  const messages = [body, voteFor(START_MS, SLOT + 1)].map((body, i): PhaseMessage => {
    return { kind: "phase", ...place, index: SLOT + i, body } as PhaseMessage
  })
  for (const message of messages) signing.enqueue({ to: 1, link: 1, message })
  signing.flush()
  return messages[0]!.signature!
}

/** Returns two timestamps for which node 2's votes collide, or an arbitrary pair if none do. */
const findPair = (digestBytes: number): readonly [number, number] => {
  const vote = Buffer.from(
    encodePhasePreimage(scope, { ...place, author: 2, body: voteFor(START_MS) })
  )
  const batch = batchAt(START_MS)
  const time = Buffer.alloc(8)
  time.writeDoubleLE(START_MS)
  const at = batch.indexOf(time)
  const seen = new Map<string, number>()
  for (let i = 0; i < TRIES; i++) {
    // Nodes accept a 20-second range, and a double has 4,096 values per millisecond at this time.
    const timeMs = START_MS + i / 4_096
    batch.writeDoubleLE(timeMs, at)
    hash("sha256", batch, "buffer").copy(vote, vote.length - 32)
    const name = hash("sha256", vote, "buffer").toString("latin1", 0, digestBytes)
    const before = seen.get(name)
    if (before !== undefined) return [before, timeMs]
    seen.set(name, timeMs)
  }
  return [START_MS, START_MS + 1]
}

const digestBytes = signed(2, voteFor(START_MS)).length - SIGNATURE_BYTES
const [first, second] = findPair(digestBytes).map((timeMs) => voteFor(timeMs)) as [
  Uint8Array,
  Uint8Array
]
const ofNode2 = signed(2, first)

/** Verifies a Prepare certificate for `body` from node 2 and two other nodes. */
const certified = (body: Uint8Array, others: ReadonlyArray<number>) => {
  const votes = others.map((author) => ({ author, signature: signed(author, body) }))
  const certificate = {
    ...place,
    lane: Buffer.from(place.lane),
    index: SLOT,
    body,
    votes: [{ author: 2, signature: ofNode2 }, ...votes]
  }
  const verdict = Proof.verifyCertificate(group, certificate as any, { verify, method: PREPARE })
  return verdict.isValid ? "prepared" : verdict.reason
}

printAndExit({
  digestBytes,
  // Node 1 is Byzantine and signs both votes.
  first: certified(first, [1, 4]),
  second: certified(second, [1, 3])
})
