/** Checks that a node has the keys, disk and transport that its group and protocols require. */
import * as Effect from "effect/Effect"
import { encodeAscii, fromHex, NO_BYTES, toHex } from "../../base/bytes.ts"
import type { ThresholdScheme } from "../../base/ports.ts"
import { ReplicaError } from "../../group/errors.ts"
import type { Group } from "../../group/Group.ts"
import { INTERSECTION_HINT, requiresDisk, validateGroup } from "../../group/requirements.ts"
import { DEAL_HINT } from "../../group/thresholdKeys.ts"
import type { Protocol } from "../../protocol/protocol.ts"
import { checkIntersection } from "../../quorum/QuorumSystem.ts"
import { findThresholdPhase, type GroupProblem } from "../../server/engine/types/protocol.ts"
import type { ThresholdKeyring } from "../../wire/signedBytes.ts"
import { ENCRYPTION_HINT, getEncryption, type Transport } from "../transport/Transport.ts"
import type { Member } from "./Member.ts"

/** The protocols that a node runs, its member configuration and its transport. */
export interface ReplicaSetup {
  readonly protocols: ReadonlyArray<Protocol<any, any>>
  readonly member: Member["Service"]
  readonly transport: Transport["Service"]
  readonly thresholdScheme?: ThresholdScheme | undefined
}

/**
 * Returns what the node needs for its threshold-signed phases, or the reason why it cannot run
 * them. Returns `undefined` if it has no such phase.
 */
export const resolveThresholdKeyring = (
  { protocols, member, thresholdScheme: scheme }: ReplicaSetup,
  { thresholdKeys: keys, epoch }: Group["Service"]
): ThresholdKeyring | GroupProblem | undefined => {
  const phase = findThresholdPhase(protocols.map(({ spec }) => spec))
  if (phase === undefined) return undefined
  const fail = (missing: string, hint: string) => ({
    reason: `${phase.fullName} is threshold-signed, but ${missing}`,
    hint
  })
  if (keys === undefined) return fail('the group file has no "thresholdKeys"', DEAL_HINT)
  const keyShare = member.keyShares?.get(toHex(keys.publicShares.get(member.id)!))
  if (keyShare === undefined) {
    const hint = 'append its share from "quorate keygen" to the .share file beside its key'
    return fail(`this node has no key share for epoch ${epoch}`, hint)
  }
  if (scheme !== undefined) return { keys, keyShare, scheme }
  return fail("no BLS implementation is provided", 'provide Bls.layer from "quorate/bls"')
}

/** No message of a phase has these bytes, and their signature never leaves the process. */
const SHARE_PROBE = encodeAscii("quorate-key-share-check/1")

/**
 * Checks that each secret key share matches its public share. With a corrupt share, the node would
 * look Byzantine to its peers, and would halt at its first coin. The shares of later epochs are
 * checked too, so that a node never agrees to a membership in which it cannot sign.
 */
export const checkKeyShares = Effect.fnUntraced(function* (setup: ReplicaSetup) {
  const { member, thresholdScheme: scheme } = setup
  if (scheme === undefined) return
  for (const [publicShare, keyShare] of member.keyShares ?? []) {
    const key = fromHex(publicShare) ?? NO_BYTES
    const matches = yield* Effect.callback<boolean>((resume) =>
      scheme.sign(keyShare, SHARE_PROBE, (signature) =>
        scheme.verify({ key, message: SHARE_PROBE, signature }, (isValid) =>
          resume(Effect.succeed(isValid))
        )
      )
    )
    if (matches) continue
    const prefix = publicShare.slice(0, 16)
    return yield* new ReplicaError({
      location: `node ${member.id}`,
      reason: `corrupt key share: the secret does not match the public share ${prefix}...`,
      hint: "restore the .share file, or deal new keys for the next epoch"
    })
  }
})

const KEYGEN_HINT = "generate keys with npx quorate keygen --from FILE --out DIR"

/** Returns the first reason why the node cannot run in this group, or `undefined` if it can. */
export const validateMember = (
  setup: ReplicaSetup,
  group: Group["Service"]
): ReplicaError | undefined => {
  const { protocols, member, transport } = setup
  const fail = (reason: string, hint: string) =>
    new ReplicaError({ location: `node ${member.id} of group "${group.name}"`, reason, hint })
  if (group.system.rank(member.id) < 0) {
    const members = group.system.members.join(", ")
    return fail("unknown node ID", `expected one of ${members}`)
  }
  const keyHint = group.durable
    ? 'list the nodes\' keys in the group file, and use the data directory from "quorate keygen"'
    : `set "key" to the path of this node's key file`
  if (group.security !== "plaintext") {
    if (member.signer === undefined) {
      const reason = `missing private key, which ${group.security} links require`
      return fail(reason, keyHint)
    }
    const encryption = getEncryption(transport, member.signer)
    if (typeof encryption === "string")
      return fail(`cannot encrypt links: ${encryption}`, ENCRYPTION_HINT)
  }
  if (group.transport === "unary" && transport.dialUnary === undefined) {
    return fail(
      'the group uses "transport": "unary", which this transport does not support',
      "use a different transport"
    )
  }
  if (group.epoch > 1 && (!group.durable || group.transport === "unary")) {
    const reason = `epoch ${group.epoch} is invalid: this group does not support membership changes`
    return fail(reason, 'remove "epoch", or set "durable": true and "transport": "http2"')
  }
  if (group.durable && member.disk === undefined) {
    return fail("missing data directory, which a durable group requires", 'set "dataDir"')
  }
  const signedMethod = protocols
    .flatMap(({ spec }) => spec.methods)
    .find((method) => method.signed === true || method.proofs !== undefined)
  if (signedMethod !== undefined && group.keys.size === 0) {
    return fail(
      `${signedMethod.fullName} requires signatures, but the group file has no node keys`,
      KEYGEN_HINT
    )
  }
  if (
    signedMethod !== undefined &&
    (member.signer === undefined || member.verifier === undefined)
  ) {
    return fail(
      `${signedMethod.fullName} requires signatures, but this node has no private key`,
      keyHint
    )
  }
  const specs = protocols.map(({ spec }) => spec)
  const durable = specs.find(requiresDisk)
  if (!group.durable && durable !== undefined)
    return fail(`${durable.name} requires a durable group`, 'set "durable": true in the group file')
  const { system } = group
  const intersectionProblem = Object.keys(system.learners?.named ?? {})
    .map((name) => checkIntersection(system.forLearner(name), [name, name]))
    .find((reason) => reason !== undefined)
  if (intersectionProblem !== undefined) return fail(intersectionProblem, INTERSECTION_HINT)
  const problem =
    validateGroup(specs, system, group.clients) ?? resolveThresholdKeyring(setup, group)
  if (problem !== undefined && "reason" in problem) return fail(problem.reason, problem.hint)
  // Keys put the group's identity into its digest. Without them, two deployments of one program
  // would take each other's nodes for their own.
  if (group.durable && group.keys.size === 0)
    return fail("missing node keys, which a durable group requires", KEYGEN_HINT)
  if (group.durable && member.signer === undefined)
    return fail("missing private key, which a durable group requires", keyHint)
  return undefined
}
