/** Fuzzes the decoder for the link hello, which unauthenticated hosts can send. */
import { Prng } from "../../src/base/prng.ts"
import { decodeLinkHello, encodeLinkHello, type LinkHello } from "../../src/wire/linkHello.ts"
import type { Target } from "./fuzz.ts"
import { roundTrip } from "./roundTrip.ts"

const CORPUS = 100

const makeCorpus = (
  seed: number,
  generate: (random: Prng) => Uint8Array
): ReadonlyArray<Uint8Array> => {
  const random = new Prng(seed)
  return Array.from({ length: CORPUS }, () => generate(random))
}

const makeRandomHello = (random: Prng): LinkHello => ({
  versions: Array.from({ length: random.below(16) }, () => 1 + random.below(2 ** 32 - 1))
})

const hellos: Target = {
  name: "link hello",
  cost: 1,
  corpus: (seed) => makeCorpus(seed, (random) => encodeLinkHello(makeRandomHello(random))),
  run: (bytes) => roundTrip(bytes, decodeLinkHello, encodeLinkHello)
}

export const LINK_TARGETS: ReadonlyArray<Target> = [hellos]
