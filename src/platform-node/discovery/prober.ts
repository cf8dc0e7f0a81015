/**
 * Finds out which host is at an address, by opening an encrypted link, reading the key that TLS
 * has authenticated, and disconnecting.
 *
 * A probe never names a group, so a host at a wrong address learns only the prober's public key.
 * Every probe ends within `helloTimeoutMs`. The caller, src/link/addressBook.ts, bounds the number
 * of probes in flight.
 */
import type { Limits } from "../../base/limits.ts"
import type { Clock, Encryption } from "../../base/ports.ts"
import { makeDialerHandshake } from "../../link/handshake.ts"
import { LinkDriver } from "../../link/link.ts"
import { isGraceful } from "../../link/linkPool.ts"
import type { Transport } from "../../runtime/transport/Transport.ts"
import type { Goodbye } from "../../wire/goodbye.ts"

export interface ProberOptions {
  readonly transport: Transport["Service"]
  readonly encryption: Encryption
  readonly clock: Clock
  readonly limits: Limits
  /** Receives a warning when a host rejects the handshake, for example for an unlisted key. */
  readonly onWarning: (message: string) => void
}

const PROBE_DONE: Goodbye = { code: "canceled", detail: "discovery probe finished" }

export class Prober {
  private readonly options: ProberOptions
  private readonly inFlight = new Set<LinkDriver>()
  private isClosed = false

  constructor(options: ProberOptions) {
    this.options = options
  }

  /** Calls `done` with the host's authenticated key, if any, unless the prober closes first. */
  probe(target: string, done: (key: Uint8Array | undefined) => void): void {
    if (this.isClosed) return
    const { transport, encryption, clock, limits, onWarning } = this.options
    const timer = setTimeout(() => link.close(PROBE_DONE), limits.helloTimeoutMs)
    const link: LinkDriver = new LinkDriver({
      limits,
      remote: target,
      handshake: makeDialerHandshake({ security: "encrypted" }),
      nowMs: clock.nowMs,
      onOpen: () => link.core.close(PROBE_DONE),
      onChannelOffer: () => PROBE_DONE,
      onGoAway: () => {},
      scheduleFlush: () => queueMicrotask(() => link.flush()),
      onClose: ({ goodbye, text }) => {
        clearTimeout(timer)
        this.inFlight.delete(link)
        if (this.isClosed) return
        if (goodbye !== undefined && !isGraceful(goodbye))
          onWarning(`discovery probe failed: ${target}: ${text}`)
        done(link.core.session?.peerKey)
      }
    })
    this.inFlight.add(link)
    link.begin(encryption.dial(link.events, (events) => transport.dial(target, events)))
  }

  close(): void {
    this.isClosed = true
    for (const link of [...this.inFlight]) link.close(PROBE_DONE)
  }
}
