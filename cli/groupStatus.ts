/** `quorate status` for a group file. It asks on the membership channels, which need no quorum. */
import * as Effect from "effect/Effect"
import type { NodeReport } from "../gen/quorate/v1/membership_pb.ts"
import { bytesEqual } from "../src/base/bytes.ts"
import { LIMITS } from "../src/base/limits.ts"
import { Group } from "../src/group/Group.ts"
import { toEpochPlan } from "../src/group/groupPlan.ts"
import * as NodeGroup from "../src/platform-node/NodeGroup.ts"
import { CLIENT_CLOSING } from "../src/runtime/client/linkChannel.ts"
import { digestConfiguration } from "../src/runtime/host/epochStore.ts"
import { Host } from "../src/runtime/host/host.ts"
import { MembershipLinks } from "../src/runtime/host/membershipLinks.ts"
import { Transport } from "../src/runtime/transport/Transport.ts"
import { listPeers } from "../src/server/membership/survey.ts"
import { accessOptions, GroupFile } from "./shared/connect.ts"
import { CommandError } from "./shared/errors.ts"

/** `status` asks only once, and its own TLS handshakes are slow in a pod with little CPU time. */
export const STATUS_TIMEOUT_MS = 5_000

const survey = Effect.gen(function* () {
  const [group, transport] = [yield* Group, yield* Transport]
  const { name, epoch, addresses } = group
  if (!group.durable || group.transport === "unary")
    return yield* new CommandError(`group "${name}" has no epochs, so its nodes report no status`)
  const signer = transport.makeKey!()
  const host = new Host({ limits: LIMITS, transport, signer, name, print: () => {} })
  yield* Effect.addFinalizer(() => Effect.sync(() => host.close(CLIENT_CLOSING)))
  const key = signer.publicKey
  const links = new MembershipLinks({ host, self: 0, key, group: name, limits: LIMITS })
  const plan = toEpochPlan(group)
  const findDifference = (report: NodeReport): string | undefined => {
    if (report.epoch === 0) return "it has yet to find the group"
    if (report.epoch !== epoch) return `it is in epoch ${report.epoch}`
    return bytesEqual(report.configuration, digestConfiguration(plan))
      ? undefined
      : `its epoch ${epoch} has other members, clients or operators than the group file`
  }
  const describe = (report: NodeReport | string) => {
    if (typeof report === "string") return { state: "unreachable", detail: report }
    const detail = findDifference(report)
    return {
      state: report.isReady ? "ready" : "not ready",
      ...(detail && { detail }),
      notes: report.notes
    }
  }
  const nodes = yield* Effect.forEach(
    listPeers(plan),
    (peer) =>
      Effect.callback<NodeReport | string>((resume) =>
        links.requestReport(peer, (report) => resume(Effect.succeed(report)))
      ).pipe(
        Effect.timeoutOrElse({
          duration: STATUS_TIMEOUT_MS,
          orElse: () => Effect.succeed("no response")
        }),
        Effect.map((it) => ({ address: addresses.get(peer.id)!, id: peer.id, ...describe(it) }))
      ),
    { concurrency: "unbounded" }
  )
  const isHealthy = nodes.every((it) => it.state === "ready" && it.detail === undefined)
  return { title: `${name}: epoch ${epoch}`, summary: { name, epoch, isHealthy, nodes } }
})

export const getGroupStatus = Effect.gen(function* () {
  const layer = NodeGroup.layerFile(yield* GroupFile, yield* accessOptions)
  return yield* Effect.provide(Effect.scoped(survey), layer)
})
