/** A network endpoint that the nodes of several groups share. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { LIMITS } from "../../base/limits.ts"
import type { Signer } from "../../base/ports.ts"
import { STOPPING } from "../../server/endpoint.ts"
import {
  flushClosedLinks,
  type Listener,
  type ListenFailure,
  type Transport
} from "../transport/Transport.ts"
import { CallRouter, type ReplicaServices } from "./callRouter.ts"
import { Host, type HostOptions } from "./host.ts"

/**
 * The Effect service that lets nodes of several groups in one process share an address, a key and a
 * single connection to each remote host. Create it with `NodeGroup.layerHost` from
 * `quorate/platform-node`, and provide it to each node's layer. A node without this service creates
 * its own host.
 */
export class SharedHost extends Context.Service<
  SharedHost,
  {
    /** Manages the links to remote hosts. */
    readonly host: Host
    /** The transport that the host listens and dials with. */
    readonly transport: Transport["Service"]
    /** Signs with the host's private key. Without it, the host supports only plaintext links. */
    readonly signer?: Signer | undefined
    /** The address that the host listens on, as `host:port`. */
    readonly address: string
    /**
     * Starts serving a node at the host's address, and succeeds with a function that stops serving
     * it. Fails if the host cannot listen.
     */
    readonly open: (node: ReplicaServices) => Effect.Effect<() => void, ListenFailure>
    /** Rejects new connections from now on, and keeps existing links from adding more groups. */
    readonly stopAccepting: () => void
  }
>()("quorate/SharedHost") {}

export interface SharedHostOptions extends Omit<HostOptions, "limits"> {
  readonly address: string
  /** Defaults to `LIMITS`. */
  readonly limits?: HostOptions["limits"]
}

/** Creates a host that listens from the first call to `open` until its scope closes. */
export const makeSharedHost = Effect.fnUntraced(function* (
  options: SharedHostOptions
): Effect.fn.Return<SharedHost["Service"], never, Scope.Scope> {
  const { transport, signer, address } = options
  const host = new Host({ limits: LIMITS, ...options })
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
      return Effect.andThen(flushClosedLinks, listener?.close ?? Effect.void)
    })
  )
  const open = (node: ReplicaServices): Effect.Effect<() => void, ListenFailure> =>
    Effect.suspend(() => {
      const unregister = router.add(node)
      return Effect.as(listening, unregister).pipe(Effect.onError(() => Effect.sync(unregister)))
    })
  return { host, transport, signer, address, open, stopAccepting }
})
