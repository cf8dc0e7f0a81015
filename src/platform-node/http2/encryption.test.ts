/**
 * Tests the connection that TLS provides, and what an on-path attacker achieves against it. Attacks
 * on the handshake come from an independent client, in test/system/tlsAttacks.test.ts.
 */
import { createCipheriv } from "node:crypto"
import { Duplex } from "node:stream"
import { type ConnectionOptions, connect, createSecureContext, TLSSocket } from "node:tls"
import { describe, expect, it, vi } from "vitest"
import { phaseMessage, receivedSequences } from "../../../test/support/harnesses/link.ts"
import { UnaryNet } from "../../../test/support/harnesses/unaryLink.ts"
import { scaleSeeds } from "../../../test/support/seeds.ts"
import { acquireBytes, releaseBytes } from "../../base/buffers.ts"
import { LIMITS } from "../../base/limits.ts"
import type { Connection, ConnectionEvents, Encryption, Signer } from "../../base/ports.ts"
import { Prng } from "../../base/prng.ts"
import { makeAcceptorHandshake, makeDialerHandshake } from "../../link/handshake.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { makeCertificate } from "../keys/certificate.ts"
import { deriveSigner, makeSigner, verify } from "../keys/nodeKeys.ts"
import { expandLabel, TAG_BYTES } from "./certificateFilter.ts"
import { makeEncryption } from "./encryption.ts"

const [alice, bob] = [makeSigner(), makeSigner()]
const ignore = (): void => {}
const nextIteration = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** Every test runs in memory, so a condition that needs more iterations never becomes true. */
const until = async (isDone: () => boolean, step = ignore): Promise<void> => {
  for (let left = 10_000; !isDone(); left--) {
    if (left === 0) throw new Error(`it never became true: ${isDone}`)
    step()
    await nextIteration()
  }
}

/** One host, with both the link's side of its connection and the outer side. */
class End {
  readonly encryption: Encryption
  connection!: Connection
  outerEvents!: ConnectionEvents
  /** The outer packets that this host has sent, and that are still in flight. */
  readonly inFlight: Array<Uint8Array> = []
  readonly received: Array<{ readonly frame: Buffer; readonly peerKey: unknown }> = []
  readonly protocolErrors: Array<string> = []
  readonly closeReasons: Array<string> = []
  drains = 0
  isOuterClosed = false
  readonly outer = {
    remote: "peer",
    backlogBytes: 0,
    send: ({ frame }: { frame: Uint8Array }) => void this.inFlight.push(frame),
    markAuthenticated: ignore,
    close: () => void (this.isOuterClosed = true)
  }
  readonly events: ConnectionEvents = {
    onPacket: ({ frame }) =>
      void this.received.push({ frame: Buffer.from(frame), peerKey: this.connection.peerKey }),
    onDrain: () => void this.drains++,
    onGoAway: ignore,
    onClose: (reason) => void this.closeReasons.push(reason)
  }

  constructor(signer: Signer) {
    const report = (_: string, problem: string) => void this.protocolErrors.push(problem)
    this.encryption = makeEncryption(LIMITS, signer, report) as Encryption
  }

  get texts(): ReadonlyArray<string> {
    return this.received.map(({ frame }) => frame.toString())
  }

  send(text: string): void {
    this.connection.send({ frame: Buffer.from(text) })
  }

  /** Delivers outer packets in pooled buffers, which it overwrites once they are released. */
  take(packets: ReadonlyArray<Uint8Array>): void {
    for (const packet of packets) {
      const frame = acquireBytes(packet.length)
      frame.set(packet)
      this.outerEvents.onPacket({ frame }, () => releaseBytes(frame.fill(0)))
    }
  }
}

const makePair = () => {
  const [dialer, acceptor] = [new End(alice), new End(bob)]
  dialer.connection = dialer.encryption.dial(dialer.events, (events) => {
    dialer.outerEvents = events
    return dialer.outer
  })
  acceptor.outerEvents = acceptor.encryption.accept(acceptor.outer, (connection) => {
    acceptor.connection = connection
    return acceptor.events
  })
  const exchange = (): void => {
    acceptor.take(dialer.inFlight.splice(0))
    dialer.take(acceptor.inFlight.splice(0))
  }
  return { dialer, acceptor, exchange }
}

/** Returns two ends whose links have accepted each other. */
const openPair = async () => {
  const pair = makePair()
  const { dialer, acceptor, exchange } = pair
  dialer.send("hello")
  await until(() => acceptor.received.length > 0, exchange)
  for (const end of [dialer, acceptor]) end.connection.markAuthenticated()
  acceptor.received.length = 0
  return pair
}

/** Sends each string in a record of its own, and returns the records without delivering them. */
const record = async (end: End, ...texts: ReadonlyArray<string>): Promise<Array<Uint8Array>> => {
  for (const text of texts) {
    end.send(text)
    await until(() => end.connection.backlogBytes === 0)
  }
  return end.inFlight.splice(0)
}

describe("an encrypted connection", () => {
  it("reports the peer's key before its first packet, and hides the packets", async () => {
    const { dialer, acceptor, exchange } = makePair()
    const seen: Array<Uint8Array> = []
    const eavesdrop = (): void => {
      seen.push(...dialer.inFlight, ...acceptor.inFlight)
      exchange()
    }
    dialer.send("top secret")
    await until(() => acceptor.received.length > 0, eavesdrop)
    acceptor.send("top secret")
    await until(() => dialer.received.length > 0, eavesdrop)
    const frame = Buffer.from("top secret")
    expect(acceptor.received).toEqual([{ frame, peerKey: alice.publicKey }])
    expect(dialer.received).toEqual([{ frame, peerKey: bob.publicKey }])
    expect(Buffer.concat(seen).includes(frame)).toBe(false)
  })

  it("keeps large frames intact in packets within the limit, however they are cut", async () => {
    const { dialer, acceptor } = await openPair()
    const random = new Prng(1)
    const sizes = [1, 5_000, 16_384, 16_400, 70_000, LIMITS.batchBytesMax, LIMITS.batchBytesMax, 9]
    const frames = sizes.map((size) => Buffer.alloc(size, random.bytes(251)))
    for (const frame of frames) dialer.connection.send({ frame: Buffer.from(frame) })
    await until(() => dialer.connection.backlogBytes === 0)
    const largest = Math.max(...dialer.inFlight.map(({ length }) => length))
    expect(largest).toBeLessThanOrEqual(LIMITS.batchBytesMax)
    const stream = Buffer.concat(dialer.inFlight)
    for (let at = 0; at < stream.length;)
      acceptor.take([stream.subarray(at, (at += 1 + random.below(random.pick([6, 40_000]))))])
    acceptor.outerEvents.onClose("reset")
    await until(() => acceptor.closeReasons.length > 0)
    const isIntact = acceptor.received.map(({ frame }, i) => frame.equals(frames[i]!))
    expect(isIntact).toEqual(sizes.map(() => true))
    expect([acceptor.closeReasons, acceptor.protocolErrors]).toEqual([["reset"], []])
  })

  it("counts the outer connection's backlog, and drains only with it", async () => {
    const { dialer } = await openPair()
    await until(() => dialer.connection.backlogBytes === 0)
    dialer.drains = 0
    dialer.outer.backlogBytes = 7
    dialer.send("more")
    await until(() => dialer.connection.backlogBytes === 7)
    expect(dialer.drains).toBe(0)
    dialer.outer.backlogBytes = 0
    dialer.outerEvents.onDrain()
    expect(dialer.drains).toBe(1)
  })

  it("sends its last packets before it closes", async () => {
    const { dialer, acceptor, exchange } = await openPair()
    for (const text of ["reply", "goodbye"]) dialer.send(text)
    dialer.connection.close()
    await until(() => dialer.isOuterClosed)
    exchange()
    await until(() => acceptor.closeReasons.length > 0)
    expect([acceptor.texts, acceptor.protocolErrors]).toEqual([["reply", "goodbye"], []])
  })

  it("does not blame the peer for records that cross its own goodbye", async () => {
    const { dialer, acceptor } = await openPair()
    const stream = Buffer.concat(await record(dialer, "a", "b".repeat(50_000)))
    vi.spyOn(acceptor.events, "onPacket").mockImplementation(() => acceptor.connection.close())
    acceptor.take([stream.subarray(0, 20_000), stream.subarray(20_000, -1)])
    acceptor.outerEvents.onClose("closed locally")
    await until(() => acceptor.closeReasons.length > 0)
    expect(acceptor.protocolErrors).toEqual([])
  })

  it("passes a plaintext peer's packets through, without a key", () => {
    const { dialer, acceptor } = makePair()
    const frame = Buffer.of(0x08, 1)
    for (const end of [dialer, acceptor]) {
      end.take([frame])
      expect(end.received).toEqual([{ frame, peerKey: undefined }])
    }
  })

  it("limits a peer that has finished TLS, until the link accepts its key", async () => {
    const { dialer, acceptor, exchange } = makePair()
    dialer.send("hello")
    await until(() => acceptor.received.length > 0, exchange)
    dialer.send("x".repeat(2_000))
    await until(() => acceptor.closeReasons.length > 0, exchange)
    expect(acceptor.texts).toEqual(["hello"])
    expect(acceptor.protocolErrors).toEqual([expect.stringContaining("handshake is too large")])
  })
})

describe.each(["dialer", "acceptor"] as const)("an on-path attacker in front of the %s", (side) => {
  type Attack = (records: Array<Uint8Array>) => ReadonlyArray<Uint8Array>
  const flip = (bytes: Uint8Array) => bytes.with(-1, bytes.at(-1)! ^ 1)
  /** The next record would supply a single missing byte correctly once in 256 runs. */
  const shorten = (bytes: Uint8Array) => bytes.subarray(0, -TAG_BYTES)

  it.each<[string, Attack, RegExp]>([
    ["modifies", ([a, b, c]) => [a!, flip(b!), c!], /forged, replayed or damaged/],
    ["replays", ([a, b]) => [a!, a!, b!], /forged, replayed or damaged/],
    ["drops", ([a, , c]) => [a!, c!], /forged, replayed or damaged/],
    ["shortens", ([a, b, c]) => [a!, shorten(b!), c!], /forged, replayed or damaged/],
    ["cuts off", ([a, b]) => [a!, b!.subarray(0, -1)], /^truncated TLS record: reset/],
    ["cuts the header of", ([a, b]) => [a!, b!.subarray(0, 3)], /^truncated TLS record: reset/],
    ["puts a frame in place of", ([a]) => [a!, Uint8Array.of(8, 2, 0x32, 2, 8, 1)], /^TLS failed/]
  ])("who %s a record only ends the connection", async (_, attack, problem) => {
    const pair = await openPair()
    const victim = pair[side]
    const sender = pair[side === "dialer" ? "acceptor" : "dialer"]
    victim.take(attack(await record(sender, "a", "b", "c")))
    victim.outerEvents.onClose("reset")
    await until(() => victim.closeReasons.length > 0)
    expect(victim.texts).toEqual(["a"])
    expect(victim.protocolErrors).toEqual([expect.stringMatching(problem)])
    expect([victim.closeReasons, victim.isOuterClosed]).toEqual([victim.protocolErrors, true])
  })

  // OpenSSL keeps one queue of errors for the whole thread.
  it("does not disturb the other cryptography of the process", async () => {
    const bystanders = await openPair()
    const message = Uint8Array.of(1)
    const others = [
      () => verify(alice.publicKey, message, alice.sign(message)),
      () => deriveSigner(new Uint8Array(32)).publicKey.length === 32,
      () => typeof makeEncryption(LIMITS, alice, ignore) === "object",
      async () => {
        bystanders.acceptor.take(await record(bystanders.dialer, "unharmed"))
        return bystanders.acceptor.closeReasons.length === 0
      }
    ]
    for (const works of others) {
      const pair = await openPair()
      const records = await record(pair[side === "dialer" ? "acceptor" : "dialer"], "a")
      pair[side].take(records.map(flip))
      expect(await works(), String(works)).toBe(true)
    }
  })
})

describe("a TLS client that is not ours", () => {
  const recordSecrets = (client: TLSSocket): ReadonlyMap<string, Buffer> => {
    const secrets = new Map<string, Buffer>()
    client.on("keylog", (line) => {
      const [label, , hex] = String(line).trim().split(" ")
      secrets.set(label!, Buffer.from(hex!, "hex"))
    })
    return secrets
  }

  /** Connects to an acceptor, which accepts its key, and returns the secret of its records. */
  const connectClient = async (options: ConnectionOptions = {}) => {
    const { acceptor } = makePair()
    const socket = new Duplex({
      read: ignore,
      write: (bytes, _, done) => done(void setImmediate(() => acceptor.take([bytes])))
    })
    const credentials = { key: alice.exportPrivateKey!(), cert: makeCertificate(alice) }
    const defaults = { socket, rejectUnauthorized: false, ALPNProtocols: ["quorate/1"] }
    const client = connect({ ...defaults, ...credentials, ...options })
    const secrets = recordSecrets(client)
    client.write(Uint8Array.of(0, 0, 0, 0, 3, 0x0a, 1, 0x78))
    const reply = (): void =>
      acceptor.inFlight.splice(0).forEach((bytes) => void socket.push(bytes))
    await until(() => acceptor.received.length > 0, reply)
    acceptor.connection.markAuthenticated()
    return { acceptor, client, secret: secrets.get("CLIENT_TRAFFIC_SECRET_0")! }
  }

  const expand = (secret: Buffer, name: string, length: number): Buffer =>
    expandLabel("sha384", secret, name, length)

  const seal = (secret: Buffer, sequence: number, content: Buffer): Buffer => {
    const header = Buffer.of(23, 3, 3, 0, content.length + TAG_BYTES)
    const nonce = expand(secret, "iv", 12)
    nonce[11]! ^= sequence
    const cipher = createCipheriv("aes-256-gcm", expand(secret, "key", 32), nonce).setAAD(header)
    return Buffer.concat([header, cipher.update(content), cipher.final(), cipher.getAuthTag()])
  }

  /** RFC 8446, section 4.6.3. */
  const KEY_UPDATE = Buffer.of(24, 0, 0, 1, 1, 22)

  it.each<[string, ConnectionOptions]>([
    ["needs a second attempt to offer a key share", { ecdhCurve: "P-256:X25519" }],
    ["has only AES-128", { ciphers: "TLS_AES_128_GCM_SHA256" }],
    ["has only ChaCha20", { ciphers: "TLS_CHACHA20_POLY1305_SHA256" }]
  ])("is accepted if it %s", async (_, options) => {
    const { acceptor } = await connectClient(options)
    expect([acceptor.texts, acceptor.protocolErrors]).toEqual([["x"], []])
  })

  it.each([
    [10, []],
    [10_000, ["too many TLS key updates, session tickets or padding bytes"]]
  ])("that sends %i key updates causes the errors %j", async (count, errors) => {
    let { acceptor, secret } = await connectClient()
    const updates = Array.from({ length: count }, (_, i) => {
      // The first key has already protected one record.
      const update = seal(secret, i === 0 ? 1 : 0, KEY_UPDATE)
      secret = expand(secret, "traffic upd", 48)
      return update
    })
    acceptor.take([Buffer.concat(updates)])
    expect(acceptor.protocolErrors).toEqual(errors)
    await nextIteration()
    expect(Buffer.concat(acceptor.inFlight).length).toBeLessThan(50_000)
  })

  // OpenSSL may skip an empty record, and would then parse a certificate that the filter never saw.
  it.each([
    ["an empty record", [Buffer.of()], "a record of the TLS handshake is empty"],
    [
      "a message in tiny records",
      [11, 0, 1, ...new Uint8Array(20)].map((byte) => Buffer.of(byte, 22)),
      "the TLS handshake has too many records"
    ]
  ])("is refused if it sends %s instead of its certificate", async (_, contents, problem) => {
    const { acceptor } = makePair()
    const sent: Array<Buffer> = []
    const socket = new Duplex({
      read: ignore,
      write: (bytes, _, done) => done(void sent.push(bytes))
    })
    const client = connect({ socket, rejectUnauthorized: false, ALPNProtocols: ["quorate/1"] })
    const secrets = recordSecrets(client)
    await until(() => sent.length > 0)
    acceptor.take(sent)
    const label = "CLIENT_HANDSHAKE_TRAFFIC_SECRET"
    await until(
      () => secrets.has(label),
      () => void socket.push(Buffer.concat(acceptor.inFlight.splice(0)))
    )
    acceptor.take(contents.map((content, i) => seal(secrets.get(label)!, i, content)))
    expect(acceptor.protocolErrors).toEqual([problem])
  })

  it("ends the connection with its first end-of-stream message", async () => {
    const { acceptor, client } = await connectClient()
    client.write(Uint8Array.of(2, 0, 0, 0, 0))
    await until(() => acceptor.closeReasons.length > 0)
    expect(acceptor.closeReasons).toEqual([expect.stringContaining("the peer ended the stream")])
  })
})

it("a dialer refuses an acceptor that presents more than its own certificate", async () => {
  const { dialer } = makePair()
  const socket = new Duplex({
    read: ignore,
    // Single bytes show that the check does not depend on where packets end.
    write: (bytes: Buffer, _, done) => {
      dialer.take(Array.from(bytes, (byte) => Uint8Array.of(byte)))
      done()
    }
  })
  const cert = makeCertificate(bob) + makeCertificate(alice)
  const secureContext = createSecureContext({ key: bob.exportPrivateKey!(), cert })
  new TLSSocket(socket, { isServer: true, secureContext, ALPNProtocols: ["quorate/1"] }).resume()
  const reply = (): void => dialer.inFlight.splice(0).forEach((bytes) => void socket.push(bytes))
  await until(() => dialer.closeReasons.length > 0, reply)
  expect(dialer.protocolErrors).toEqual([
    "the peer must present only the certificate of a host key"
  ])
})

it("a dialer reports a handshake that TLS refuses", async () => {
  const { dialer } = makePair()
  const handshakeFailure = Uint8Array.of(21, 3, 3, 0, 2, 2, 40)
  await until(() => dialer.inFlight.length > 0)
  dialer.take([handshakeFailure])
  await until(() => dialer.closeReasons.length > 0)
  expect(dialer.protocolErrors).toEqual([expect.stringMatching(/^TLS failed: .*handshake failure/)])
})

describe("an encrypted link over unary calls", () => {
  const makeNet = (seed: number, rejection?: Goodbye): UnaryNet =>
    new UnaryNet(new Prng(seed), {
      encryption: [new End(alice).encryption, new End(bob).encryption],
      dialer: () => makeDialerHandshake({ security: "encrypted", expectedKey: bob.publicKey }),
      acceptor: () =>
        makeAcceptorHandshake({ securityLevels: ["encrypted"], allow: () => rejection })
    })

  it("delivers messages in order when calls overtake each other", async () => {
    for (let seed = 0; seed < scaleSeeds(10); seed++) {
      const net = makeNet(seed)
      const step = (): void => (net.prng.chance(500) ? net.move() : net.turn())
      await until(() => net.hosts.every(({ channel }) => channel !== undefined), step)
      for (const sequence of [1, 2, 3, 4, 5]) {
        for (const { channel } of net.hosts) channel!.send(phaseMessage(sequence, 20_000))
        net.turn()
        await nextIteration()
      }
      await until(() => net.hosts.every(({ received }) => received.length === 5), step)
      for (const host of net.hosts) expect(receivedSequences(host)).toEqual([1, 2, 3, 4, 5])
      const methods = new Set(net.made.map(({ method }) => method))
      expect([...methods]).toEqual(["quorate.v1.Peer/Handshake", "quorate.v1.Peer/Send"])
      expect(net.broke).toEqual([])
    }
  })

  it("tells the dialer why its key is rejected", async () => {
    const net = makeNet(1, { code: "unauthenticated", detail: "not listed" })
    await until(
      () => net.broke.length === 2,
      () => net.move()
    )
    expect(net.broke).toEqual(["unauthenticated: not listed", "unauthenticated: not listed"])
  })
})

it.each<[string, Signer, RegExp]>([
  ["hides its private key", { publicKey: alice.publicKey, sign: alice.sign }, /exportPrivateKey/],
  ["exports another key", { ...bob, publicKey: alice.publicKey }, /key values mismatch/]
])("makeEncryption explains why it cannot use a signer that %s", (_, signer, reason) => {
  expect(makeEncryption(LIMITS, signer, ignore)).toMatch(reason)
})
