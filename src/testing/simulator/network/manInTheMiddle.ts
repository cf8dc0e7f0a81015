/**
 * A man in the middle, who changes packets on the wire. On encrypted links he can
 * only break the connection. On plaintext links he only drops and repeats packets, because these
 * links cannot detect more.
 */
import type { Packet } from "../../../base/ports.ts"
import type { Prng } from "../../../base/prng.ts"
import type { SimStream } from "./simStream.ts"

/** The number of packets that he remembers. */
const SEEN_MAX = 32
/** The number of packets in 1,000 that he leaves alone. */
const UNCHANGED_PER_MILLE = 800

export class ManInTheMiddle {
  private readonly random: Prng
  private readonly seen: Array<Packet> = []
  private readonly isPlaintext: boolean

  constructor(random: Prng, plain: boolean) {
    this.random = random
    this.isPlaintext = plain
  }

  /** Returns the packets that arrive in place of this one. */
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
