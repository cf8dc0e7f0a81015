import type { MethodId } from "../../wire/messages/message.ts"
import type { Proof } from "../../wire/messages/signedMessage.ts"
import { type MethodSpec, tryDecode } from "./protocol.ts"

type MethodLookup = (id: MethodId) => Pick<MethodSpec, "input" | "proofs"> | undefined

/** Depth of proofs within proofs. A view change holds certificates, which hold messages. */
const DEPTH_MAX = 8

/**
 * Finds the proofs in a message, and those in the messages that they prove.
 * @returns `undefined`: more signatures than `max`, or too deep
 */
export const collectProofs = (
  methods: MethodLookup,
  spec: Pick<MethodSpec, "proofs">,
  message: object,
  max: number
): ReadonlyArray<Proof> | undefined => {
  const found: Array<Proof> = []
  let left = max
  const add = (here: Pick<MethodSpec, "proofs">, of: object, depth: number): boolean => {
    if (here.proofs === undefined) return true
    if (depth > DEPTH_MAX) return false
    for (const proof of here.proofs(of)) {
      left -= proof.kind === "certificate" ? proof.votes.length : 1
      if (left < 0) return false
      found.push(proof)
      const inner = methods(proof.method)
      if (inner?.proofs === undefined) continue
      for (const body of getBodies(proof)) {
        const within = tryDecode(inner.input, body)
        if (within !== undefined && !add(inner, within, depth + 1)) return false
      }
    }
    return true
  }
  return add(spec, message, 1) ? found : undefined
}

const getBodies = (proof: Proof): ReadonlyArray<Uint8Array> =>
  proof.kind === "certificate"
    ? [proof.body, ...proof.votes.flatMap(({ body }) => (body === undefined ? [] : [body]))]
    : [proof.body]
