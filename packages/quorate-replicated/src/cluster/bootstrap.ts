/**
 * Bootstraps a crash-tolerant group.
 *
 * A replica with an empty disk cannot tell whether its group is new. It therefore waits until every
 * other replica is also waiting, because a replica that does not respond may hold the group's data.
 *
 * Even that is not proof: a group that has lost all its disks looks like a new group, and would
 * silently restart with an empty state. Only an operator can tell the difference, so by default a
 * group that spans machines also waits for `quorate-replicated bootstrap`.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { GroupConfig } from "quorate"
import type { BootstrapHandler, BootstrapMethod, ControlPlane } from "./controlPlane.ts"

const ANNOUNCE_ATTEMPTS = 5
const RESUME_POLL_MS = 1_000

export class Bootstrapper implements BootstrapHandler {
  /** Whether this replica has performed the bootstrap or received its announcement. */
  isBootstrapped = false
  /** Resolves when {@link isBootstrapped} becomes true. */
  readonly bootstrapped: Promise<void>
  private readonly markBootstrapped: () => void
  private readonly addresses: ReadonlyArray<string>
  private readonly address: string
  /** The service name and the addresses, on which all replicas must agree. */
  private readonly identity: string
  private readonly control: ControlPlane
  /** The addresses whose conflict has been reported. */
  private readonly conflicting = new Set<string>()

  constructor({ group, nodes }: GroupConfig, address: string, control: ControlPlane) {
    this.addresses = nodes.map((node) => node.address)
    this.address = address
    this.identity = `service "${group}" at ${this.addresses.join()}`
    this.control = control
    const { promise, resolve } = Promise.withResolvers<void>()
    this.bootstrapped = promise
    this.markBootstrapped = () => {
      this.isBootstrapped = true
      resolve()
      this.wake()
    }
  }

  onProbe(): void {
    // A probe is a peer's query for the group's membership, which suggests that the peer has just
    // started. Waking up makes this replica probe its peers in turn. If every replica did so, they
    // would wake each other endlessly, so only the first replica in the address list reacts.
    if (this.address === this.addresses[0]) this.wake()
  }

  /** Resolves when the group is bootstrapped or, at the first replica, when a probe arrives. */
  waitForChange(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.wake = resolve
    return promise
  }
  private wake = (): void => {}

  /**
   * Bootstraps the group if every peer is waiting with the same configuration.
   * @returns a description of the first peer that is not ready, or `undefined` on success
   */
  async bootstrap(): Promise<string | undefined> {
    const problems = await this.mapPeers((address) => this.checkPeer(address))
    const problem = problems.find((text) => text !== undefined)
    if (problem !== undefined) return problem
    // Announce first, because this replica stops serving bootstrap requests once it proceeds.
    await this.mapPeers((address) => this.announce(address, ANNOUNCE_ATTEMPTS))
    this.markBootstrapped()
    return undefined
  }

  async handle(method: BootstrapMethod): ReturnType<BootstrapHandler["handle"]> {
    const problem = method === "bootstrap" ? await this.bootstrap() : undefined
    if (problem !== undefined) return { ok: false, message: problem }
    if (method !== "status") this.markBootstrapped()
    return { ok: true, message: this.identity }
  }

  private async checkPeer(address: string): Promise<string | undefined> {
    const peerIdentity = await this.fetchIdentity(address)
    if (peerIdentity === undefined) {
      const hint =
        "start every replica; if a replica has data, " +
        "the group already exists, so do not delete that data"
      return `${address} is not waiting to be bootstrapped: ${hint}`
    }
    return this.describeConflict(address, peerIdentity)
  }

  /** Describes each peer that is waiting for a different service or address list, only once. */
  async findNewConflicts(): Promise<ReadonlyArray<string>> {
    const conflicts = await this.mapPeers(async (address) => {
      const identity = await this.fetchIdentity(address)
      const conflict = identity && this.describeConflict(address, identity)
      if (conflict === undefined || this.conflicting.has(address)) return undefined
      this.conflicting.add(address)
      return conflict
    })
    return conflicts.filter((conflict) => conflict !== undefined)
  }

  private fetchIdentity(address: string): Promise<string | undefined> {
    return this.control.callBootstrap(address, "status").catch(() => undefined)
  }

  private describeConflict(address: string, identity: string): string | undefined {
    if (identity === this.identity) return undefined
    const cause = `${address} is waiting for ${identity}, but this replica expects ${this.identity}`
    return `configuration mismatch: ${cause}; use the same name and "nodes" on every replica`
  }

  private mapPeers<A>(ask: (address: string) => Promise<A>): Promise<ReadonlyArray<A>> {
    return Promise.all(this.addresses.filter((peer) => peer !== this.address).map(ask))
  }

  private announce(address: string, attemptsLeft: number): Promise<unknown> {
    return this.control
      .callBootstrap(address, "announce")
      .catch(() => (attemptsLeft > 1 ? this.announce(address, attemptsLeft - 1) : undefined))
  }
}

/**
 * Completes a bootstrap that was interrupted. Suppose that this replica has persisted the bootstrap
 * and is running, but its peers crashed before they persisted it. The peers restart empty and wait
 * for a new bootstrap. They cannot perform one themselves, because this replica is not waiting.
 *
 * This replica therefore repeats the bootstrap. That is as safe as the first attempt, because all
 * peers are empty and this replica has never been connected to any of them, so nothing is lost.
 * @returns a promise that rejects when the signal aborts
 */
export const resumeBootstrap = async (
  bootstrapper: Bootstrapper,
  hasMetPeer: () => boolean,
  signal: AbortSignal
): Promise<never> => {
  for (;;) {
    await sleep(RESUME_POLL_MS, undefined, { signal })
    if (!hasMetPeer()) await bootstrapper.bootstrap()
  }
}
