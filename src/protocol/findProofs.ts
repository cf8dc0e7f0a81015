/**
 * Finds the signed messages, certificates and signed requests that are nested in a message, so that
 * the node can verify their signatures before any handler sees them.
 */
import type { DescField, DescMessage } from "@bufbuild/protobuf"
import type { Proof } from "../wire/messages/signedMessage.ts"

const KINDS: { readonly [typeName: string]: Proof["kind"] } = {
  "quorate.v1.SignedMessage": "message",
  "quorate.v1.Certificate": "certificate",
  "quorate.v1.SignedRequest": "request"
}

type ProofFinder = (message: any, found: Array<Proof>) => void
const NOTHING: ProofFinder = () => {}

/**
 * Returns a function that lists the proofs in a message of this type, or `undefined` if the type
 * cannot contain a proof.
 */
export const makeProofFinder = (
  schema: DescMessage
): ((message: object) => ReadonlyArray<Proof>) | undefined => {
  if (!canContainProofs(schema, new Set())) return undefined
  const find = makeMessageFinder(schema, new Map())
  return (message) => {
    const found: Array<Proof> = []
    find(message, found)
    return found
  }
}

/** Lists the paths to the proofs in a message type, each as field numbers that dots separate. */
export const listProofFields = (
  schema: DescMessage,
  ancestors: ReadonlyArray<DescMessage> = []
): ReadonlyArray<string> =>
  schema.fields
    .toSorted((a, b) => a.number - b.number)
    .flatMap(({ number, message }) => {
      if (message === undefined || !canContainProofs(message, new Set())) return []
      const path = [...ancestors, schema]
      if (KINDS[message.typeName] !== undefined || path.includes(message)) return [`${number}`]
      return listProofFields(message, path).map((rest) => `${number}.${rest}`)
    })

/** A batch contains hundreds of requests, and a literal is much cheaper than a spread. */
const findRequest: ProofFinder = (
  { session, index, method, body, clientKey, nonce, signature },
  found
) => void found.push({ kind: "request", session, index, method, body, clientKey, nonce, signature })

const canContainProofs = (schema: DescMessage, seen: Set<DescMessage>): boolean => {
  if (KINDS[schema.typeName] !== undefined) return true
  if (seen.has(schema)) return false
  seen.add(schema)
  return schema.fields.some(
    ({ message }) => message !== undefined && canContainProofs(message, seen)
  )
}

const makeMessageFinder = (
  schema: DescMessage,
  cache: Map<DescMessage, ProofFinder>
): ProofFinder => {
  const cached = cache.get(schema)
  if (cached !== undefined) return cached
  const kind = KINDS[schema.typeName]
  if (kind === "request") return findRequest
  if (kind !== undefined) return (message, found) => void found.push({ ...message, kind })
  let finders: ReadonlyArray<ProofFinder> = []
  const find: ProofFinder = (message, found) => {
    for (const findInField of finders) findInField(message, found)
  }
  // Cache the finder before visiting the fields, so that a recursive type terminates.
  cache.set(schema, find)
  finders = schema.fields
    .map((field) => makeFieldFinder(field, cache))
    .filter((it) => it !== NOTHING)
  return find
}

const makeFieldFinder = (field: DescField, cache: Map<DescMessage, ProofFinder>): ProofFinder => {
  if (field.message === undefined || !canContainProofs(field.message, new Set())) return NOTHING
  const find = makeMessageFinder(field.message, cache)
  const { localName, oneof } = field
  switch (field.fieldKind) {
    case "list":
      return (message, found) => {
        for (const item of message[localName]) find(item, found)
      }
    case "map":
      return (message, found) => {
        for (const item of Object.values(message[localName])) find(item, found)
      }
    default:
      return (message, found) => {
        const choice = oneof === undefined ? undefined : message[oneof.localName]
        const value = choice === undefined ? message[localName] : getOneofValue(choice, localName)
        if (value !== undefined) find(value, found)
      }
  }
}

const getOneofValue = (
  choice: { readonly case?: string; readonly value?: unknown },
  name: string
) => (choice.case === name ? choice.value : undefined)
