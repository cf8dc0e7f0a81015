/** Why a node cannot be a member of a group: what the group needs, and what the node was given. */
import { checkIntersection } from "../../quorum/QuorumSystem.ts"
import { ReplicaError } from "../group/errors.ts"
import type { Group } from "../group/Group.ts"
import { INTERSECTION_HINT, validateGroup } from "../group/requirements.ts"
import type { Protocol } from "../Service.ts"
import type { Transport } from "../transport/Transport.ts"
import type { Member } from "./Member.ts"

/** The protocols that a node is to run, as which member, over which transport. */
export interface ReplicaSetup {
  readonly protocols: ReadonlyArray<Protocol<any, any>>
  readonly member: Member["Service"]
  readonly transport: Transport["Service"]
}

/** Returns why the node cannot start in this group, if it cannot. */
export const validateMember = (
  { protocols, member, transport }: ReplicaSetup,
  group: Group["Service"]
): ReplicaError | undefined => {
  const fail = (reason: string, hint: string) =>
    new ReplicaError({ location: `node ${member.id} of group "${group.name}"`, reason, hint })
  if (group.system.rank(member.id) < 0) {
    const members = group.system.members.join(", ")
    return fail("the group has no such node", `start one of its nodes: ${members}`)
  }
  if (group.security !== "plaintext") {
    if (member.signer === undefined) {
      const reason = `links are ${group.security}, and this node was given no private key`
      return fail(reason, 'name the file of its key with "key"')
    }
    if (transport.crypto === undefined) {
      return fail(
        `links are ${group.security}, and this transport has none`,
        "take another transport"
      )
    }
  }
  if (group.transport === "unary" && transport.dialUnary === undefined) {
    return fail(
      "its members use unary calls, and this transport has none",
      "take another transport"
    )
  }
  if (group.epoch > 1 && (!group.durable || group.transport === "unary")) {
    const reason = `it is epoch ${group.epoch}, and its members cannot change`
    return fail(reason, 'leave "epoch" out, or write "durable": true and "transport": "http2"')
  }
  if (group.durable && member.disk === undefined) {
    return fail("the group is durable, and this node has no data folder", "give it a dataDir")
  }
  const proven = protocols
    .flatMap(({ spec }) => spec.methods)
    .find((method) => method.signed === true || method.proofs !== undefined)
  if (proven !== undefined && group.keys.size === 0) {
    return fail(
      `${proven.fullName} needs signatures, and the group's nodes have no keys`,
      'give each node of the group file a "key": npx quorate keygen --from makes them'
    )
  }
  if (proven !== undefined && (member.signer === undefined || member.verifier === undefined)) {
    return fail(
      `${proven.fullName} needs signatures, and this node was given no private key`,
      'name the file of its key with "key"'
    )
  }
  const laned = protocols.find(({ spec }) => Object.keys(spec.stateful?.lanes ?? {}).length > 0)
  if (!group.durable && laned !== undefined) {
    return fail(
      `${laned.spec.name} has lanes, which a node must remember, and the group is not durable`,
      'write "durable": true in the group file'
    )
  }
  const { system } = group
  const broken = Object.keys(system.learners?.named ?? {})
    .map((name) => checkIntersection(system.forLearner(name), [name, name]))
    .find((reason) => reason !== undefined)
  if (broken !== undefined) return fail(broken, INTERSECTION_HINT)
  const specs = protocols.map(({ spec }) => spec)
  const problem = validateGroup(specs, system)
  return problem && fail(problem.reason, problem.hint)
}
