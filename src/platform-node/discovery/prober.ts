/**
 * Finds out which host is at an address, by running the link handshake and closing the link.
 *
 * A probe opens no channel, so a host at a wrong address learns only the prober's public key. Every
 * probe ends within `helloTimeoutMs`. The address book bounds the number of probes in flight.
 */
import type { Limits } from "../../base/limits.ts"
import type { Clock, Signer } from "../../base/ports.ts"
import { LinkDriver } from "../../link/link.ts"
import { isHealthy } from "../../link/linkPool.ts"
import { dialerHandshake } from "../../link/security/handshake.ts"
import type { Carrier } from "../../runtime/transport/Transport.ts"
import type { Goodbye } from "../../wire/goodbye.ts"

export interface ProberOptions {
  readonly carrier: Carrier["Service"]
  readonly signer: Signer
  readonly clock: Clock
  readonly limits: Limits
  /** Receives a warning when a host rejects the handshake, for example for an unlisted key. */
  readonly failed: (message: string) => void
}

const OVER: Goodbye = { code: "cancelled", detail: "the discovery probe is over" }

export class Prober {
  private readonly options: ProberOptions
  private readonly inFlight = new Set<LinkDriver>()
  private isClosed = false

  constructor(options: ProberOptions) {
    this.options = options
  }

  /** Calls `done` with the key that the host has proven, if any, unless the prober closes first. */
  probe(target: string, done: (key: Uint8Array | undefined) => void): void {
    if (this.isClosed) return
    const { carrier, signer, clock, limits, failed } = this.options
    const timer = setTimeout(() => link.close(OVER), limits.helloTimeoutMs)
    const link: LinkDriver = new LinkDriver({
      limits,
      remote: target,
      handshake: dialerHandshake({ strength: "encrypted", signer, suite: carrier.suite! }),
      nowMs: clock.nowMs,
      opened: () => link.core.close(OVER),
      offered: () => OVER,
      leaving: () => {},
      wake: () => queueMicrotask(() => link.flush()),
      closed: ({ goodbye, text }) => {
        clearTimeout(timer)
        this.inFlight.delete(link)
        if (this.isClosed) return
        if (goodbye !== undefined && !isHealthy(goodbye))
          failed(`discovery probe failed: ${target}: ${text}`)
        done(link.core.session?.proven?.peerKey)
      }
    })
    this.inFlight.add(link)
    link.begin(carrier.dial(target, link.events))
  }

  close(): void {
    this.isClosed = true
    for (const link of [...this.inFlight]) link.close(OVER)
  }
}
