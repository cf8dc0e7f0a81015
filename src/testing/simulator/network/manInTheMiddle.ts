/**
 * An on-path attacker that tampers with packets in transit. On an encrypted link, no attack may
 * achieve more than breaking the connection. On a plaintext link, the attacker only drops and
 * duplicates packets. Such a link cannot detect any other change, so the run would fail although
 * the link layer has no bug.
 */
import type { Packet } from "../../../base/ports.ts"
import type { Prng } from "../../../base/prng.ts"
import type { SimStream } from "./simStream.ts"

/** The number of packets that the attacker keeps for replay. */
const SEEN_MAX = 32
/** The probability that a packet passes unchanged. */
const UNCHANGED_PER_MILLE = 800

export class ManInTheMiddle {
  private readonly random: Prng
  private readonly seen: Array<Packet> = []
  private readonly isPlaintext: boolean

  constructor(random: Prng, isPlaintext: boolean) {
    this.random = random
    this.isPlaintext = isPlaintext
  }

  /** Returns the packets to deliver instead of `packet`. */
  replace(stream: SimStream, packet: Packet): ReadonlyArray<Packet> {
    const random = this.random
    const seen = this.seen
    if (seen.length < SEEN_MAX) seen.push(packet)
    else seen[random.below(SEEN_MAX)] = packet
    if (random.chance(UNCHANGED_PER_MILLE)) return [packet]
    stream.tampered = true
    const other = random.pick(seen)
    switch (random.below(this.isPlaintext ? 2 : 7)) {
      case 0:
        return []
      case 1:
        return [packet, packet]
      case 2:
        return [other, packet]
      case 3:
        return [{ ...packet, frame: this.flipBit(packet.frame) }]
      case 4:
        return [packet.tag ? { ...packet, tag: this.flipBit(packet.tag) } : other]
      case 5:
        return [{ frame: packet.frame }]
      default:
        return [{ frame: random.bytes(random.below(60)), tag: random.bytes(16) }, packet]
    }
  }

  private flipBit(bytes: Uint8Array): Uint8Array {
    const changed = bytes.slice()
    if (changed.length > 0) {
      const at = this.random.below(changed.length)
      changed[at] = changed[at]! ^ (1 << this.random.below(8))
    }
    return changed
  }
}
