/**
 * A host that the nodes of several groups share: one address, one key, and one link to each other
 * host. A node without it in its context makes a host of its own.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { LIMITS } from "../../base/limits.ts"
import type { Signer } from "../../base/ports.ts"
import { STOPPING } from "../../replica/endpoint.ts"
import type { Listener, ListenFailure, Transport } from "../transport/Transport.ts"
import { CallRouter, type ReplicaServices } from "./callRouter.ts"
import { Host, type HostOptions } from "./host.ts"

export class SharedHost extends Context.Service<
  SharedHost,
  {
    readonly host: Host
    readonly transport: Transport["Service"]
    /** The host's private key; absent: plaintext links only. */
    readonly signer?: Signer | undefined
    /** `host:port` at which the host listens. */
    readonly address: string
    /**
     * Serves the node at the host's address. Succeeds with a function that ends this.
     */
    readonly open: (node: ReplicaServices) => Effect.Effect<() => void, ListenFailure>
    /** Refuses new connections, links and channels from now on. */
    readonly stopAccepting: () => void
  }
>()("quorate/SharedHost") {}

export interface SharedHostOptions extends Omit<HostOptions, "limits"> {
  readonly address: string
}

/** Makes a host. It listens from the first `open` until its scope ends. */
export const makeSharedHost = Effect.fnUntraced(function* (
  options: SharedHostOptions
): Effect.fn.Return<SharedHost["Service"], never, Scope.Scope> {
  const { transport, signer, address } = options
  const host = new Host({ ...options, limits: LIMITS })
  const router = new CallRouter(host)
  let listener: Listener | undefined
  const listening = yield* Effect.cached(
    Effect.map(transport.listen(address, router), (it) => {
      listener = it
    })
  )
  const stopAccepting = (): void => {
    host.stopAccepting(STOPPING)
    listener?.stopAccepting()
  }
  yield* Effect.addFinalizer(() =>
    Effect.suspend(() => {
      stopAccepting()
      host.close(STOPPING)
      return listener?.close ?? Effect.void
    })
  )
  const open = (node: ReplicaServices): Effect.Effect<() => void, ListenFailure> =>
    Effect.suspend(() => {
      const leave = router.add(node)
      return Effect.as(listening, leave).pipe(Effect.onError(() => Effect.sync(leave)))
    })
  return { host, transport, signer, address, open, stopAccepting }
})
