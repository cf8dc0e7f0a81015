/**
 * Connects a running node to the routes that an application has mounted on its own server.
 *
 * The routes outlive the node: the application registers them once, whereas the node's layer can
 * restart, and the node runs a separate gateway for each epoch.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { ReplicaError } from "../../group/errors.ts"
import type { Group } from "../../group/Group.ts"
import { MOUNTED_HINT } from "../../group/hostIdentity.ts"
import { makeUnaryError, type UnaryHandler } from "../transport/Transport.ts"
import { CallRouter } from "./callRouter.ts"
import type { SharedHost } from "./SharedHost.ts"
import type { ReplicaSetup } from "./validateMember.ts"

/** Passes the calls of one mounted service to the node that currently runs it. */
export class Mount implements UnaryHandler {
  /** The epochs of the attached node, or `undefined` if no node is attached. */
  epochs: CallRouter | undefined

  readonly unary: UnaryHandler["unary"] = (call, done) => {
    const { epochs } = this
    // A node that is starting, or that has left the group, has no epoch that serves calls.
    if (epochs !== undefined && epochs.services.length > 0) return epochs.unary(call, done)
    done(makeUnaryError("not_ready", "node is not running"))
    return () => {}
  }
}

/** Returns the context key of a service's mount. Distinct keys let the mounts' layers be merged. */
export const getMountKey = (typeName: string): Context.Service<never, Mount> =>
  Context.Service<never, Mount>(`quorate/Mount/${typeName}`)

/**
 * Attaches the node to the mounts of its services until the scope closes. Returns a host that also
 * opens each epoch to those mounts.
 */
export const attachMounts = Effect.fnUntraced(function* (
  sharedHost: SharedHost["Service"],
  { protocols, member }: ReplicaSetup,
  group: Group["Service"]
) {
  const epochs = new CallRouter(sharedHost.host)
  for (const { descriptor } of protocols) {
    const mount = Option.getOrUndefined(
      yield* Effect.serviceOption(getMountKey(descriptor.typeName))
    )
    if (mount === undefined) continue
    const location = `node ${member.id}, routes of ${descriptor.typeName}`
    const problem = checkMount(mount, group, member)
    if (problem !== undefined) return yield* new ReplicaError({ location, ...problem })
    yield* Effect.acquireRelease(
      Effect.sync(() => (mount.epochs = epochs)),
      () => Effect.sync(() => (mount.epochs = undefined))
    )
  }
  const open: SharedHost["Service"]["open"] = (node) =>
    Effect.map(sharedHost.open(node), (close) => {
      const remove = epochs.add(node)
      return () => {
        remove()
        close()
      }
    })
  return { ...sharedHost, open }
})

const checkMount = (
  mount: Mount,
  group: Group["Service"],
  member: ReplicaSetup["member"]
): { readonly reason: string; readonly hint: string } | undefined => {
  if (mount.epochs !== undefined) {
    const hint = "call ConnectRoutes.make once for each node"
    return { reason: "the routes already belong to a running node", hint }
  }
  if (group.allowAnonymous !== "mounted") {
    const reason =
      group.clients === "any"
        ? "any client could bypass the router's interceptors by calling a node's own port"
        : "the group does not accept standard clients"
    return { reason, hint: MOUNTED_HINT }
  }
  if (member.allowAnonymous === false) {
    const reason = `the node's "allowAnonymous" option disables mounted routes`
    return { reason, hint: "remove the option" }
  }
  return undefined
}
