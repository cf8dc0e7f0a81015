/**
 * Threshold BLS signatures on BLS12-381, as synchronous functions over mcl-wasm.
 *
 * A dealer draws a random polynomial. Its value at 0 is the group's secret key, and its value at a
 * member's ID is that member's key share. A signature is the message's curve point multiplied by a
 * key, so Lagrange interpolation of the members' signatures yields the group's signature.
 *
 * Signatures are in G1 and public keys in G2, both in the compressed Zcash encoding. The
 * ciphersuite is `BLS_SIG_BLS12381G1_XMD:SHA-256_SSWU_RO_POP_`. Its input is the SHA-256 digest of
 * a message, because mcl-wasm copies the input to a stack that is smaller than the largest message.
 *
 * @source Boldyreva, Threshold Signatures, Multisignatures and Blind Signatures, PKC 2003
 * @source Boneh et al., BLS Signatures, draft-irtf-cfrg-bls-signature
 */
import { randomBytes } from "node:crypto"
import type * as Mcl from "mcl-wasm"
import { bytesEqual, NO_BYTES } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { SignatureShare } from "../base/ports.ts"

const G2_GENERATOR =
  "93e02b6052719f607dacd3a088274f65596bd0d09920b61ab5da61bbdc7f5049334cf11213945d57e5ac7d055d042b" +
  "7e024aa2b2f08f0a91260805272dc51051c6e47ad4fa403b02b4510b647ae3d1770bac0326a805bbefd48056c8c121" +
  "bdb8"
/** Twice the size of a scalar, so that reducing modulo the group order leaves no usable bias. */
const RANDOM_SCALAR_BYTES = 64

let loading: Promise<Curve> | undefined

/** Loads the curve once per thread, because initializing mcl-wasm resets its global state. */
export const loadCurve = (): Promise<Curve> => (loading ??= initialize())

const initialize = async (): Promise<Curve> => {
  const mcl = await import("mcl-wasm").catch((cause: unknown) => {
    const hint = "install it with `npm install mcl-wasm`"
    throw new Error(`failed to load mcl-wasm, which threshold signatures need; ${hint}`, { cause })
  })
  await mcl.init(mcl.BLS12_381)
  mcl.setETHserialization(true)
  mcl.setMapToMode(mcl.IRTF)
  // `decodePoint` checks subgroup membership, which `combine` leaves to the check of its result.
  mcl.verifyOrderG1(false)
  mcl.verifyOrderG2(false)
  return new Curve(mcl)
}

export class Curve {
  private readonly mcl: typeof Mcl
  private readonly generator: Mcl.G2
  private readonly generatorLines: Mcl.PrecomputedG2

  constructor(mcl: typeof Mcl) {
    this.mcl = mcl
    this.generator = mcl.deserializeHexStrToG2(G2_GENERATOR)
    this.generatorLines = new mcl.PrecomputedG2(this.generator)
  }

  /** Draws a polynomial, and returns a function that evaluates it as a secret key. */
  drawPolynomial(coefficientCount: number): (x: number) => Uint8Array {
    const coefficients = Array.from({ length: coefficientCount }, () =>
      this.decodeScalar(randomBytes(RANDOM_SCALAR_BYTES))
    )
    return (x) => this.mcl.shareFr(coefficients, this.toScalar(x)).serialize()
  }

  getPublicKey(secretKey: Uint8Array): Uint8Array {
    return this.mcl.mul(this.generator, this.decodeScalar(secretKey)).serialize()
  }

  sign(secretKey: Uint8Array, digest: Uint8Array): Uint8Array {
    const { mcl } = this
    return mcl.mul(mcl.hashAndMapToG1(digest), this.decodeScalar(secretKey)).serialize()
  }

  /** Checks that e(H(digest), key) · e(-signature, generator) = 1. It never throws. */
  verify(publicKey: Uint8Array, digest: Uint8Array, signature: Uint8Array): boolean {
    const { mcl, generatorLines } = this
    const point = decodePoint(new mcl.G1(), signature)
    const key = point && decodePoint(new mcl.G2(), publicKey)
    if (point === undefined || key === undefined) return false
    const hashed = mcl.hashAndMapToG1(digest)
    const product = mcl.precomputedMillerLoop2mixed(hashed, key, mcl.neg(point), generatorLines)
    return mcl.finalExp(product).isOne()
  }

  /** Interpolates the group's signature. The caller must verify the result. It never throws. */
  combine(shares: ReadonlyArray<SignatureShare>): Uint8Array {
    const points = shares.flatMap(({ signature }) => parsePoint(new this.mcl.G1(), signature) ?? [])
    if (points.length < shares.length) return NO_BYTES
    const ids = shares.map(({ author }) => this.toScalar(author))
    return this.mcl.recoverG1(ids, points).serialize()
  }

  private toScalar(id: NodeId): Mcl.Fr {
    const scalar = new this.mcl.Fr()
    scalar.setInt(id)
    return scalar
  }

  private decodeScalar(bytes: Uint8Array): Mcl.Fr {
    const scalar = new this.mcl.Fr()
    scalar.setBigEndianMod(bytes)
    return scalar
  }
}

const parsePoint = <P extends Mcl.G1 | Mcl.G2>(point: P, bytes: Uint8Array): P | undefined => {
  try {
    point.deserialize(bytes)
    return point
  } catch {
    return undefined
  }
}

/**
 * Decodes untrusted bytes into `point`, or returns `undefined`. The coin is a hash of a signature,
 * so only one byte string may verify. Adding a point of small order to a signature does not change
 * its pairing, so without the subgroup check a Byzantine node could choose among many coins.
 */
const decodePoint = <P extends Mcl.G1 | Mcl.G2>(point: P, bytes: Uint8Array): P | undefined => {
  if (parsePoint(point, bytes) === undefined) return undefined
  const isValid = !point.isZero() && point.isValidOrder() && bytesEqual(point.serialize(), bytes)
  return isValid ? point : undefined
}
