/** Parses the configuration files of the Rust reference implementation. */
import { createPrivateKey, createPublicKey, type KeyObject, X509Certificate } from "node:crypto"
import { fromJson, type JsonObject, type JsonValue } from "@bufbuild/protobuf"
import { ConfigSchema, type MinimalQuorums } from "../../../gen/hetpaxosref/config_pb.ts"
import { checkStalls } from "./checkStalls.ts"
import type { Learners, Sets } from "./predicates.ts"

export interface Address {
  readonly name: string
  readonly hostname: string
  readonly port: number
  readonly key: KeyObject
}

export interface Config {
  /** The acceptors. Each may sign messages, even if it belongs to no quorum. */
  readonly addresses: ReadonlyArray<Address>
  readonly learners: Learners
  readonly privateKey: KeyObject
  /** The index in `addresses` of the address that the private key belongs to. */
  readonly self: number
  readonly proposal: string
}

/** @throws Error if the configuration is invalid, naming the field and how to fix it */
export const parseConfig = (json: JsonValue): Config => {
  // Only this implementation knows the field "allowStalls".
  const { allowStalls, ...shared } = { ...(json as JsonObject) }
  const file = fromJson(ConfigSchema, shared)
  if (!file.proposal.isWellFormed())
    throw new Error("invalid proposal: the string contains a lone surrogate")
  const addresses = file.addresses.map(({ name, hostname, port, publicKey }) => ({
    name,
    hostname,
    port,
    key: parsePublicKey(name, publicKey)
  }))
  const ranks = new Map(addresses.map(({ name }, rank) => [name, rank]))
  if (ranks.size < addresses.length) throw new Error("invalid addresses: each name must be unique")
  const rankOf = (name: string): number => {
    const rank = ranks.get(name)
    if (rank === undefined) throw new Error(`unknown acceptor "${name}": add it to "addresses"`)
    return rank
  }
  const setsOf = ({ quorums }: MinimalQuorums): Sets =>
    quorums.map(({ names }) => new Set(names.map(rankOf)))

  const learners = new Map(
    Object.entries(file.learners).map(([name, sets]) => [
      name,
      { quorums: setsOf(sets), agrees: new Map<string, Sets>() }
    ])
  )
  const agree = (one: string, other: string, sets: Sets): void => {
    const agrees = learners.get(one)?.agrees
    if (agrees === undefined)
      throw new Error(`unknown learner "${one}" in "safetySets": add it to "learners"`)
    agrees.set(other, [...(agrees.get(other) ?? []), ...sets])
  }
  for (const [one, { safetySets }] of Object.entries(file.safetySets)) {
    for (const [other, quorums] of Object.entries(safetySets)) {
      const sets = setsOf(quorums)
      agree(one, other, sets)
      if (one !== other) agree(other, one, sets)
    }
  }
  if (allowStalls !== true) checkStalls([...ranks.keys()], learners)

  const privateKey = createPrivateKey(file.privateKey)
  const publicKey = createPublicKey(privateKey)
  const self = addresses.findIndex(({ key }) => key.equals(publicKey))
  if (self < 0) throw new Error('invalid privateKey: it matches no publicKey in "addresses"')
  return { addresses, learners, privateKey, self, proposal: file.proposal }
}

const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g

const parsePublicKey = (name: string, pem: string): KeyObject => {
  // If there are several certificates, the reference implementation uses the last.
  const certificate = pem.match(CERTIFICATE)?.at(-1)
  if (certificate === undefined)
    throw new Error(`invalid publicKey for "${name}": expected a PEM certificate`)
  const key = new X509Certificate(certificate).publicKey
  if (key.asymmetricKeyDetails?.namedCurve !== "prime256v1")
    throw new Error(`invalid publicKey for "${name}": expected a certificate with a P-256 key`)
  return key
}
