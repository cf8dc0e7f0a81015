/** Signed messages, requests and certificates over each transport. */
import { mkdtempSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer, Stream } from "effect"
import { CertificateSchema } from "../../gen/quorate/v1/proof_pb.ts"
import type { Connection, Packet } from "../../src/base/ports.ts"
import { verify } from "../../src/platform-node/NodeGroup.ts"
import * as Proof from "../../src/protocol/Proof.ts"
import * as Quorum from "../../src/quorum/Policy.ts"
import type { Transport } from "../../src/runtime/transport/Transport.ts"
import { decodeFrame, encodeFrame } from "../../src/wire/frame.ts"
import { CommandSchema, PreparedSchema } from "../support/golden/ts/proofs/v1/proofs_quorate.ts"
import { type Committed, PREPARE, Proofs } from "../support/protocols/signedProtocol.ts"
import { verifyCertificate } from "../support/protocols/verifyCertificate.ts"
import { startSigning } from "../support/sockets/signedGroup.ts"
import type { NetworkKind } from "../support/sockets/socketGroup.ts"

const KINDS: ReadonlyArray<NetworkKind> = ["memory", "http2"]
/** Wraps a transport so that it forges the author of every outgoing phase message. */
const impersonate = (author: number, transport: Transport["Service"]): Transport["Service"] => {
  const forged = (packet: Packet): Packet => {
    const frame = decodeFrame(packet.frame)
    if (frame?.content.kind !== "messages") return packet
    const messages = frame.content.messages.map((message) => {
      if (message.kind !== "phase") return message
      const { wire: _, ...envelope } = message
      return { ...envelope, author }
    })
    return { frame: encodeFrame({ ...frame, content: { ...frame.content, messages } }) }
  }
  const forging = (connection: Connection): Connection => ({
    remote: connection.remote,
    get backlogBytes() {
      return connection.backlogBytes
    },
    markAuthenticated: () => connection.markAuthenticated(),
    send: (packet) => connection.send(forged(packet)),
    close: () => connection.close()
  })
  return {
    ...transport,
    // The members' keys determine which one dials, so wrap both directions.
    dial: (address, events) => forging(transport.dial(address, events)),
    listen: (address, host) =>
      transport.listen(address, {
        ...host,
        accept: (connection) => host.accept(forging(connection))
      })
  }
}

/** Returns whether `body` is the Prepared message for the command "c". */
const isC = (body: Uint8Array): boolean =>
  fromBinary(CommandSchema, fromBinary(PreparedSchema, body).digest).text === "c"

describe.each(KINDS)("signed calls over %s", (kind) => {
  it.live("succeed and produce independently verifiable certificates", () =>
    Effect.gen(function* () {
      const committed: Array<Committed> = []
      const { client, group, config } = yield* startSigning(kind, committed)
      yield* Effect.gen(function* () {
        const proofs = yield* Proofs
        for (const text of ["a", "b"]) {
          const answer = yield* proofs.submit({ text }, { policy: Quorum.matching((r) => r.text) })
          assert.strictEqual(answer.text, text)
        }
        // Nodes 3 and 4 receive the request only through nodes 1 and 2, which relay the client's
        // signature.
        const relayed = yield* proofs.submit(
          { text: "c" },
          { policy: Quorum.matching((r) => r.text), to: [1, 2] }
        )
        assert.strictEqual(relayed.text, "c")
        assert.isTrue(committed.some(({ node, certificate: { body } }) => node > 2 && isC(body)))
      }).pipe(Effect.provide(Proofs.layer.pipe(Layer.provide(client))))
      assert.isAbove(committed.length, 5)
      const stored = toBinary(
        CertificateSchema,
        create(CertificateSchema, committed[0]!.certificate as never)
      )
      const certificate = fromBinary(CertificateSchema, stored)
      const file = join(mkdtempSync(join(tmpdir(), "quorate-proofs-")), "group.json")
      writeFileSync(file, JSON.stringify(config))
      assert.isTrue((yield* verifyCertificate(file, stored, PREPARE)).isValid)
      const options = { verify, method: PREPARE }
      const verdict = Proof.verifyCertificate(group, certificate, options)
      assert.isTrue(verdict.isValid)
      const votes = certificate.votes.slice(1)
      const why = (other: Proof.Certificate, more = {}) => {
        const verdict = Proof.verifyCertificate(group, other, { ...options, ...more })
        return verdict.isValid ? "holds" : verdict.reason
      }
      const { author } = certificate.votes[0]!
      assert.match(why({ ...certificate, votes }), /do not form a quorum$/)
      assert.match(
        why({ ...certificate, round: 1 }),
        new RegExp(`^invalid signature from node ${author}$`)
      )
      assert.match(
        why({ ...certificate, votes: [...certificate.votes, votes[0]!] }),
        /duplicate vote or a vote from a non-member$/
      )
      assert.match(
        why(certificate, { method: "proofs.v1.Proofs/Commit" }),
        /^certificate is not for phase proofs/
      )
      const other = { ...group, keys: new Map(), digest: new Uint8Array(32) }
      const elsewhere = Proof.verifyCertificate(other, certificate, options)
      assert.deepEqual(elsewhere, { isValid: false, reason: "the group file has no keys" })
    }).pipe(Effect.scoped)
  )
})

describe("P2: a node in an in-memory network", () => {
  it.live("drops messages that impersonate another member", () =>
    Effect.gen(function* () {
      const committed: Array<Committed> = []
      const { client, group } = yield* startSigning("memory", committed, {
        wrapTransport: (id, it) => (id === 4 ? impersonate(3, it) : it)
      })
      yield* Effect.gen(function* () {
        const proofs = yield* Proofs
        // Node 4's votes do not count, so nodes 1 to 3 must all participate. A non-durable node
        // rejects sessions that a client opened before connecting to it, so wait for all links.
        yield* Proofs.nodeChanges.pipe(
          Stream.filter((all) => all.every(({ isUp }) => isUp)),
          Stream.runHead
        )
        for (const text of ["a", "b", "c"]) {
          yield* proofs.submit({ text }, { policy: Quorum.matching((r) => r.text) })
        }
      }).pipe(Effect.provide(Proofs.layer.pipe(Layer.provide(client))))
      const shown = committed.filter(({ node }) => node !== 4)
      assert.isAbove(shown.length, 5)
      for (const { certificate } of shown) {
        const verdict = Proof.verifyCertificate(group, certificate, { verify, method: PREPARE })
        assert.deepEqual(verdict, { isValid: true, authors: [1, 2, 3] })
      }
    }).pipe(Effect.scoped)
  )
})
