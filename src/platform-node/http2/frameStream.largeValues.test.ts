/** Sends large messages through links and frame streams, which share and reuse their memory. */
import type { Socket } from "node:net"
import { Duplex } from "node:stream"
import { expect, it, vi } from "vitest"
import { linkMembers, phaseMessage, type TestLink } from "../../../test/support/harnesses/link.ts"
import { bytesEqual } from "../../base/bytes.ts"
import { LIMITS } from "../../base/limits.ts"
import { Prng } from "../../base/prng.ts"
import { WrappingWriter } from "../../base/wrappingWriter.ts"
import { encodeRecord } from "../../server/wal/recordCodec.ts"
import type { PhaseMessage } from "../../wire/messages/message.ts"
import { FrameStream } from "./frameStream.ts"

/** Delivers the sender's packets in chunks of random sizes. */
const transmit = (random: Prng, sender: TestLink, receiver: TestLink) => {
  const written: Array<Uint8Array> = []
  let released = 0
  const socket = new Duplex({
    read: () => {},
    write: (chunk, _, done) => {
      written.push(chunk)
      done()
    }
  })
  const options = { isServer: false, remote: "", limits: LIMITS, onProtocolError: expect.fail }
  const stream = new FrameStream(socket as Socket, options)
  stream.markAuthenticated()
  stream.events = {
    onPacket: (packet, release) =>
      receiver.core.receive(packet, () => {
        packet.frame.fill(0)
        if (release !== undefined) released++
        release?.()
      }),
    onDrain: () => {},
    onGoAway: () => {},
    onClose: () => {}
  }
  for (let next = sender.core.nextPacket(); next !== undefined; next = sender.core.nextPacket()) {
    if ("frame" in next) stream.send(next)
    else stream.sendParts(next)
  }
  const bytes = Buffer.concat(written)
  for (let at = 0, end = 0; at < bytes.length; at = end) {
    end = at + 1 + random.below(random.pick([9, 16_384, 99_000]))
    socket.emit("data", Buffer.from(bytes.subarray(at, end)))
  }
  return { written, released }
}

const makeMessage = (random: Prng, sequence: number, length: number): PhaseMessage => {
  const writer = new WrappingWriter(length + 8)
  writer.block(random.bytes(length))
  return { ...(phaseMessage(sequence, 0) as PhaseMessage), body: writer.take() }
}

it.each([1, 2, 3])("keeps sent and received bytes intact across retransmissions (%i)", (seed) => {
  const random = new Prng(seed)
  const sent = random
    .shuffled([0, 4_000, 16_300, 16_384, 40_000, 65_400, 65_536, 140_000])
    .map((length, at) => makeMessage(random, at + 1, length + random.below(130)))
  const expected = sent.map(({ body }) => body.slice())
  const copies = [linkMembers(), linkMembers()].map(([sender, receiver]) => {
    for (const message of sent) {
      // A relayed message has the same body in a different envelope.
      const relayed = { ...(phaseMessage(999, 0) as PhaseMessage), body: message.body }
      sender.channel!.send(random.chance(300) ? relayed : message)
      encodeRecord({ entries: [message] })
    }
    expect(transmit(random, sender, receiver).released).toBeGreaterThan(0)
    return receiver.received as Array<PhaseMessage>
  })
  for (const messages of [sent, ...copies])
    expect(messages.map(({ body }, at) => bytesEqual(body, expected[at]!))).toEqual(
      expected.map(() => true)
    )
})

it.each([16_384, 100_000])("writes a %i-byte body to the socket without copying it", (length) => {
  const random = new Prng(1)
  const [sender, receiver] = linkMembers()
  const message = makeMessage(random, 1, length)
  sender.channel!.send(message)
  const { written } = transmit(random, sender, receiver)
  const copied = written.filter(({ buffer }) => buffer !== message.body.buffer)
  expect(Buffer.concat(copied).length).toBeLessThan(100)
  expect(receiver.received).toHaveLength(1)
})

it("P8: a small packet that waits for a stalled peer keeps only its own bytes alive", () => {
  const socket = new Duplex({ read: () => {}, write: () => {} })
  const write = vi.spyOn(socket, "write")
  const options = { isServer: false, remote: "", limits: LIMITS, onProtocolError: expect.fail }
  const stream = new FrameStream(socket as Socket, options)
  for (let i = 0; i < 3; i++) stream.send({ frame: Uint8Array.of(i) })
  expect(write.mock.calls.slice(1).map(([bytes]) => bytes.buffer.byteLength)).toEqual([8, 8])
})
