import { decodeLane } from "../../../wire/messages/laneKey.ts"
import type { MethodId } from "../../../wire/messages/message.ts"
import type { Proof } from "../../../wire/messages/signedMessage.ts"
import type { Position } from "./directive.ts"
import { fitsMethod, type MethodSpec, tryDecode } from "./protocol.ts"

/**
 * The maximum number of signatures in one message, including its certificates. Verifying 8,192
 * signatures takes a second on one core. A node neither sends nor accepts a message with more.
 */
export const SIGNATURES_PER_MESSAGE_MAX = 8192

type MethodLookup = (
  id: MethodId
) => Pick<MethodSpec, "input" | "proofs" | "maxBytes" | "nested"> | undefined

/** The maximum nesting depth of proofs. For example, a view change contains certificates. */
const DEPTH_MAX = 8

/**
 * Recursively collects the proofs in a message, including proofs inside the signed messages.
 * @param position the message's position, if it is a phase message
 * @returns `undefined` if the proofs contain more than `max` signatures, or are too deep or large
 */
export const collectProofs = (
  methods: MethodLookup,
  spec: Pick<MethodSpec, "proofs">,
  message: object,
  max: number,
  position?: Position
): ReadonlyArray<Proof> | undefined => {
  const found: Array<Proof> = []
  let left = max
  const add = (
    outerSpec: Pick<MethodSpec, "proofs">,
    outer: object,
    depth: number,
    at?: Position
  ): boolean => {
    if (outerSpec.proofs === undefined) return true
    if (depth > DEPTH_MAX) return false
    for (const proof of outerSpec.proofs(outer, at)) {
      const hasVotes = proof.kind === "certificate" && proof.thresholdSignature === undefined
      // A certificate without votes costs nothing to forge, but its body must still be decoded.
      left -= hasVotes ? Math.max(1, proof.votes.length) : 1
      if (left < 0) return false
      found.push(proof)
      const inner = methods(proof.method)
      if (inner?.proofs === undefined) continue
      // A request has no position, so it cannot contain the proofs of a subprotocol's phase.
      if (proof.kind === "request" && inner.nested !== undefined) return false
      const innerAt =
        proof.kind === "request" ? undefined : { ...proof, lane: decodeLane(proof.lane) }
      for (const body of getBodies(proof)) {
        if (!fitsMethod(inner, body)) return false
        const nested = tryDecode(inner.input, body)
        if (nested !== undefined && !add(inner, nested, depth + 1, innerAt)) return false
      }
    }
    return true
  }
  return add(spec, message, 1, position) ? found : undefined
}

const getBodies = (proof: Proof): ReadonlyArray<Uint8Array> =>
  proof.kind === "certificate"
    ? [proof.body, ...proof.votes.flatMap(({ body }) => (body === undefined ? [] : [body]))]
    : [proof.body]
