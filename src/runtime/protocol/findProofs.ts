/** Finds the signed messages, certificates and requests that a message carries. */
import type { DescField, DescMessage } from "@bufbuild/protobuf"
import type { Proof } from "../../wire/messages/signedMessage.ts"

const KINDS: { readonly [typeName: string]: Proof["kind"] } = {
  "quorate.v1.SignedMessage": "message",
  "quorate.v1.Certificate": "certificate",
  "quorate.v1.SignedRequest": "request"
}

type ProofFinder = (message: any, found: Array<Proof>) => void
const NOTHING: ProofFinder = () => {}

/** The search for one type, made from its descriptor; `undefined`: it has no field for a proof. */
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
  known: Map<DescMessage, ProofFinder>
): ProofFinder => {
  const before = known.get(schema)
  if (before !== undefined) return before
  const kind = KINDS[schema.typeName]
  if (kind !== undefined) return (message, found) => void found.push({ ...message, kind })
  let finders: ReadonlyArray<ProofFinder> = []
  const find: ProofFinder = (message, found) => {
    for (const one of finders) one(message, found)
  }
  // Known before its fields are searched: a message may contain its own type.
  known.set(schema, find)
  finders = schema.fields
    .map((field) => makeFieldFinder(field, known))
    .filter((it) => it !== NOTHING)
  return find
}

const makeFieldFinder = (field: DescField, known: Map<DescMessage, ProofFinder>): ProofFinder => {
  if (field.message === undefined || !canContainProofs(field.message, new Set())) return NOTHING
  const find = makeMessageFinder(field.message, known)
  const { localName, oneof } = field
  switch (field.fieldKind) {
    case "list":
      return (message, found) => {
        for (const one of message[localName]) find(one, found)
      }
    case "map":
      return (message, found) => {
        for (const one of Object.values(message[localName])) find(one, found)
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
