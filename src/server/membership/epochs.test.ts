import { describe, expect, it } from "vitest"
import { LIMITS } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"
import type { EpochState, EpochStatus } from "../../wire/messages/epochStatus.ts"
import { CALL_TIMEOUT_MS } from "../../wire/messages/message.ts"
import type { EndpointChannel } from "../endpoint.ts"
import type { Snapshot } from "../engine/types/snapshot.ts"
import { EPOCHS_MAX, type EpochNode, Epochs } from "./epochs.ts"

const makePlan = (number: number, ...members: ReadonlyArray<NodeId>): EpochPlan => ({
  number,
  system: makeQuorumSystem(members, "byzantine"),
  encodedConfig: Uint8Array.from([number, ...members])
})
const ONE = makePlan(1, 1, 2, 3, 4)
const TWO = makePlan(2, 2, 3, 4, 5)
/** Has the number of `TWO`, but different members. */
const RIVAL = makePlan(2, 2, 3, 4, 6)
const PLANS = [ONE, TWO, makePlan(3, 1, 2, 3, 4), makePlan(4, 1, 3, 4, 5)]
const WITHOUT_3 = makePlan(3, 1, 2, 4, 5)
const STATE = {} as Snapshot
const LINGER = LIMITS.epochLingerMs

/** A fake host whose engines change epoch state immediately, unless `stuck` is set. */
class Host {
  readonly events: Array<string> = []
  readonly up = new Set<string>()
  readonly epochs: Epochs
  nowMs = 1_000
  idle = true
  hasPendingEffects = false
  gaps = 0
  /** Epochs that have ended without this host. */
  readonly missed = new Set<number>()
  stuck = false
  /** Epochs whose cores are waiting to inherit the previous epoch's state. */
  readonly waiting = new Set<number>()
  /** Epochs whose cores are stalled at the startup barrier, and so cannot change state. */
  readonly stalled = new Set<number>()
  /** Epochs whose cores do not have the previous epoch's state yet. */
  readonly lacking = new Set<number>()
  /** Epochs whose replicas are not running. */
  readonly stopped = new Set<number>()
  /** Epochs whose own WALs contain a checkpoint. */
  readonly checkpointed = new Set<number>()
  /** Members that have requested the snapshot, and whether they have finished fetching it. */
  readonly fetched = new Map<NodeId, boolean>()
  /** Epochs that this host has reported as established. */
  readonly established = new Set<number>()
  secured = true
  encoded = true
  /** The successor that the stop sign selected, in a group that runs state machines. */
  chosen: EpochPlan | undefined

  constructor(self: NodeId, ended = 0, inheritsState = false) {
    this.epochs = new Epochs(
      self,
      LIMITS,
      {
        clock: { nowMs: () => this.nowMs },
        inheritsState,
        getNode: (number) => (this.stopped.has(number) ? undefined : this.nodeOf(number, self)),
        parsePlan: (text) =>
          [...PLANS, WITHOUT_3].find((plan) => plan.encodedConfig.join() === text.join()),
        open: ({ number }) => this.events.push(`open ${number}`),
        suspend: ({ number }) => this.events.push(`cancel ${number}`),
        hasForgottenRival: () => false,
        forget: (number) => this.events.push(`forget ${number}`),
        drop: (number) => this.events.push(`drop ${number}`),
        quarantine: (number) => this.events.push(`set aside ${number}`),
        report: (what) => this.events.push(what)
      },
      ended
    )
  }

  private nodeOf(number: number, self: NodeId): EpochNode {
    const engine = {
      number,
      stoppedMachines: [],
      preEncodeStates: () => this.encoded,
      getHandoffSnapshots: () => new Map([[number, STATE]]),
      isNextEpoch: (next: Uint8Array) => this.chosen?.encodedConfig.join() === next.join(),
      status: {
        countFinalGaps: (wasPresent: boolean) => {
          if (!wasPresent) this.missed.add(number)
          return this.gaps
        },
        lacksState:
          this.lacking.has(number) || (this.waiting.has(number) && !this.checkpointed.has(number))
      }
    }
    return {
      endpoint: {
        awaitsState: this.waiting.has(number),
        isStalled: this.stalled.has(number),
        inherit: (before) => {
          this.waiting.delete(number)
          this.events.push(`begin ${number} after ${(before as typeof engine | undefined)?.number}`)
        },
        prefetch: () => void this.events.push(`fetch for ${number}`),
        channelTo: (member) =>
          this.up.has(`${number} ${member}`) ? ({} as EndpointChannel) : undefined
      },
      engine,
      transfer: {
        offer: (before) => void this.events.push(`offer ${before} to ${number}`),
        hasFetched: (member) => this.fetched.get(member)
      },
      core: {
        isDrained: this.idle,
        hasPendingEffects: this.hasPendingEffects,
        inheritGaps: (_, count) => count === this.gaps && this.secured,
        ensureCheckpoint: () => this.secured,
        advanceEpoch: (to) => {
          if (to.isEstablished) this.established.add(number)
          else this.events.push(`${number} ${to.state}`)
          if (!this.stuck && !this.stalled.has(number)) this.epochs.handleStatus(number, self, to)
        }
      }
    }
  }

  links(number: number, ...members: ReadonlyArray<NodeId>): void {
    for (const member of members) this.up.add(`${number} ${member}`)
  }
  hear(number: number, state: EpochState, next: EpochPlan | undefined, ...of: Array<NodeId>): void {
    const status: EpochStatus = {
      kind: "epoch",
      state,
      next: next?.encodedConfig ?? new Uint8Array(0)
    }
    for (const node of of) this.epochs.handleStatus(number, node, status)
  }
  hearEstablished(number: number, ...of: Array<NodeId>): void {
    const status = { kind: "epoch", state: "active", next: new Uint8Array(0) } as const
    for (const node of of)
      this.epochs.handleStatus(number, node, { ...status, isEstablished: true })
  }
  /** Advances the clock, runs three ticks and returns the events since the previous call. */
  tick(laterMs = 0): ReadonlyArray<string> {
    this.nowMs += laterMs
    for (let i = 0; i < 3; i++) this.epochs.tick()
    return this.events.splice(0)
  }
}

const inTwo = (self: NodeId): Host => {
  const host = new Host(self)
  host.epochs.announce(ONE)
  host.epochs.announce(TWO)
  host.tick()
  return host
}

describe("Epochs: announcing and activating an epoch", () => {
  it("activates the epoch once a quorum is connected, and closes the previous epoch", () => {
    const host = inTwo(2)
    host.links(2, 3)
    host.epochs.activate(2)
    expect(host.tick()).toEqual([])
    host.links(2, 4)
    expect(host.tick()).toEqual(["2 active", "1 closing"])
    expect(host.tick(LINGER - 1)).toEqual([])
  })

  it("activates the epoch when f + 1 members report that the previous epoch is closing", () => {
    const host = inTwo(2)
    host.links(2, 3, 4, 5)
    expect(host.tick()).toEqual([])
    host.hear(1, "closing", TWO, 3)
    host.hear(2, "active", undefined, 3)
    expect(host.tick()).toEqual([])
    host.hear(1, "closing", TWO, 4)
    expect(host.tick()).toEqual(["2 active", "1 closing"])
  })

  it("considers the epoch active at a member once that member reports it", () => {
    const host = inTwo(2)
    const states = () => [1, 2].map((number) => host.epochs.getState(number, 3))
    expect(states()).toEqual(["active", "announced"])
    host.hear(2, "active", undefined, 3)
    expect(states()).toEqual(["active", "active"])
  })

  it("learns an unannounced epoch when f + 1 members report the same successor", () => {
    const host = new Host(3)
    host.epochs.announce(ONE)
    host.links(2, 2, 4, 5)
    host.hear(1, "closing", TWO, 1)
    host.hear(1, "closing", PLANS[2], 2)
    expect(host.tick()).toEqual(["open 1"])
    host.hear(1, "over", TWO, 2)
    expect(host.tick()).toEqual(["open 2", "2 active", "1 closing"])
  })

  it("activates an epoch after its successor, because peers are still finishing its calls", () => {
    const host = new Host(5)
    const next = makePlan(3, 2, 3, 4, 5)
    host.epochs.announce(TWO)
    host.epochs.announce(next)
    host.epochs.activate(3)
    host.links(3, 2, 3)
    host.hear(2, "closing", next, 2, 3)
    expect(host.tick(LINGER)).toEqual(["open 2", "open 3", "3 active"])
    host.links(2, 2, 3)
    expect(host.tick()).toEqual(["2 active", "2 closing"])
  })

  it("keeps a superseded epoch for epochLingerMs after a restart, so that peers can report", () => {
    const host = new Host(5)
    host.epochs.announce(TWO)
    host.epochs.announce(makePlan(3, 2, 3, 4, 5))
    host.hear(3, "active", undefined, 5)
    expect(host.tick(LINGER - 1)).toEqual(["open 2", "open 3"])
    expect(host.tick(1)).toEqual(["drop 2"])
  })

  it("closes the previous epoch at a member that is being removed", () => {
    const host = inTwo(1)
    expect(host.epochs.numbers).toEqual([1])
    host.epochs.activate(2)
    expect(host.tick()).toEqual(["1 closing"])
  })

  it("ignores an ended epoch, a conflicting configuration and an unannounced activation", () => {
    const host = new Host(2, 1)
    host.epochs.announce(ONE)
    host.epochs.announce(TWO)
    host.epochs.announce({ ...makePlan(2, 1, 2, 3, 5), system: TWO.system })
    host.epochs.activate(3)
    expect(host.tick()).toEqual([
      "ignoring stale configuration: epoch 1 has already ended on this node",
      "open 2",
      "conflicting configurations for epoch 2: keeping the first",
      "ignoring activation: epoch 3 has not been announced"
    ])
  })
})

describe("Epochs: abandoning an announced epoch", () => {
  const THREE = PLANS[2]!

  it("counts a gap if the epoch has run and ended without this node", () => {
    const host = new Host(5)
    host.epochs.announce(TWO)
    for (const member of [3, 4]) host.epochs.handleEnded(2, member)
    host.tick()
    expect([host.epochs.numbers, [...host.missed]]).toEqual([[], [2]])
  })

  it("suspends the epoch when it is canceled or a later epoch is announced", () => {
    const host = inTwo(2)
    host.links(2, 3, 4, 5)
    host.epochs.cancel(2)
    expect(host.tick()).toEqual(["cancel 2"])
    host.epochs.announce(TWO)
    host.epochs.announce(THREE)
    expect(host.tick()).toEqual(["open 2", "cancel 2", "open 3"])
  })

  it("cancels an activated epoch although one Byzantine member claims to have moved on", () => {
    const host = inTwo(2)
    host.epochs.handleEnded(1, 4)
    host.epochs.activate(2)
    expect(host.epochs.cancel(2)).toBe(true)
    expect([host.tick(2 * LINGER), host.epochs.plans]).toEqual([["cancel 2"], [ONE]])
    host.epochs.handleEnded(1, 3)
    expect(host.tick()).toContain("open 2")
    expect(host.epochs.cancel(2)).toBe(false)
  })

  it("ignores the cancellation of an unknown epoch", () => {
    const host = inTwo(2)
    host.epochs.cancel(3)
    expect([host.tick(), host.epochs.plans]).toEqual([[], [ONE, TWO]])
  })

  it("forgets a canceled epoch that would have removed this member", () => {
    const host = inTwo(1)
    host.epochs.cancel(2)
    expect([host.epochs.plans, host.epochs.canceled]).toEqual([[ONE], [TWO]])
  })

  it("activates a canceled epoch if other members have already started it", () => {
    const host = inTwo(2)
    host.links(2, 3, 4, 5)
    host.epochs.cancel(2)
    host.hear(1, "closing", TWO, 3, 4)
    expect(host.tick()).toEqual(["cancel 2", "open 2", "2 active", "1 closing"])
    host.epochs.cancel(2)
    expect(host.tick()).toEqual([])
  })

  it("keeps the epoch at a new member, which has no other channel, until peers end it", () => {
    const host = new Host(5)
    host.epochs.announce(TWO)
    host.epochs.announce(THREE)
    host.epochs.cancel(2)
    expect(host.tick()).toEqual(["open 2"])
    host.epochs.handleEnded(2, 3)
    host.epochs.handleEnded(2, 4)
    expect(host.tick()).toContain("drop 2")
  })

  it("keeps the epoch at an existing member until that member's current epoch has ended", () => {
    const host = inTwo(2)
    for (const member of [3, 4]) host.epochs.handleEnded(2, member)
    host.tick()
    expect(host.epochs.numbers).toEqual([1, 2])
  })

  it("keeps a canceled epoch at a new member that also knows an earlier announced epoch", () => {
    const host = new Host(5)
    host.epochs.announce(TWO)
    host.epochs.announce(makePlan(3, 2, 3, 4, 5))
    host.epochs.cancel(3)
    expect(host.tick()).toEqual(["open 2", "open 3"])
  })

  it("drops the epoch at a removed member that was the only one to learn of it", () => {
    const host = inTwo(2)
    host.epochs.cancel(2)
    for (const member of [1, 3, 4]) host.epochs.handleEnded(1, member, PLANS[3]!.encodedConfig)
    expect(host.tick()).toContain("open 2")
    expect(host.tick(LINGER)).toEqual(["1 over", "set aside 1", "drop 2"])
  })

  it("closes an epoch that only this member activated when peers move to a later epoch", () => {
    const host = inTwo(2)
    host.links(2, 3, 4, 5)
    host.epochs.activate(2)
    expect(host.tick()).toEqual(["2 active", "1 closing"])
    host.hear(1, "closing", THREE, 1, 3, 4)
    host.links(3, 1, 3, 4)
    expect(host.tick()).toEqual(["open 3", "3 active", "2 closing"])
  })

  it("closes an epoch with state machines even if peers disagree about its successor", () => {
    const host = new Host(3, 0, true)
    host.epochs.announce(ONE)
    host.epochs.announce(TWO)
    host.epochs.announce(THREE)
    host.hear(1, "closing", TWO, 1)
    expect(host.tick()).not.toContain("1 closing")
    host.hear(1, "closing", THREE, 2)
    expect(host.tick()).toContain("1 closing")
  })

  it("does not activate a later announcement while it follows the peers' successor", () => {
    const host = new Host(3, 0, true)
    for (const plan of [ONE, TWO, THREE]) host.epochs.add(plan)
    host.links(3, 1, 2, 4)
    host.hear(1, "closing", TWO, 1, 2)
    host.stuck = true
    expect(host.tick()).toEqual(["open 1", "open 2", "open 3", "1 closing"])
  })

  it("replaces the announced epoch with the successor that the stop sign selects", () => {
    const host = new Host(2, 0, true)
    host.waiting.add(2).add(3)
    host.lacking.add(3)
    host.epochs.announce(ONE)
    host.epochs.announce(THREE)
    host.links(3, 1, 3, 4)
    host.epochs.activate(3)
    host.hear(1, "closing", TWO, 3)
    expect(host.tick()).toEqual(["open 1", "open 3", "1 closing"])
    host.chosen = TWO
    expect(host.tick()).toEqual(["open 2", "1 closing", "cancel 3"])
    host.hear(1, "over", TWO, 2)
    expect(host.tick()).toEqual(["begin 2 after 1"])
  })
})

describe("Epochs: closing an epoch", () => {
  const closing = (self: NodeId): Host => {
    const host = inTwo(self)
    host.links(2, 2, 3, 4, 5)
    host.epochs.activate(2)
    expect(host.tick().at(-1)).toBe("1 closing")
    return host
  }

  it("ends the epoch after epochLingerMs, and drops it once idle and all members agree", () => {
    const host = closing(2)
    host.hear(1, "over", TWO, 1, 3)
    expect(host.tick(LINGER)).toEqual(["1 over"])
    host.hear(1, "over", TWO, 4)
    host.idle = false
    expect(host.tick()).toEqual([])
    host.idle = true
    expect(host.tick()).toEqual(["drop 1"])
    expect(host.epochs.numbers).toEqual([2])
  })

  it.each([{ hasPendingEffects: true }, { gaps: 2, secured: false }])(
    "keeps the epoch and its WAL for as long as %j",
    (condition) => {
      const host = closing(2)
      Object.assign(host, condition)
      host.hear(1, "over", TWO, 1, 3, 4)
      host.hear(2, "active", undefined, 3, 4, 5)
      expect([host.tick(LINGER), host.tick(9 * LINGER)]).toEqual([["1 over"], []])
      Object.assign(host, { hasPendingEffects: false, secured: true })
      expect(host.tick()).toEqual(["drop 1"])
    }
  )

  it("ends no epoch while an earlier one is still handing over its gaps", () => {
    const host = closing(3)
    Object.assign(host, { gaps: 1, secured: false })
    host.hear(1, "over", TWO, 1, 2, 4)
    host.hear(2, "active", undefined, 2, 4, 5)
    host.tick()
    host.hear(2, "over", WITHOUT_3, 2, 4, 5)
    for (let i = 0; i < 5; i++) host.tick(LINGER)
    expect(host.epochs.numbers).toEqual([1, 2])
    host.secured = true
    expect(host.tick()).toContain(
      "this node may have missed decisions: epoch 2 has ended with gaps"
    )
    expect(host.epochs.numbers).toEqual([])
  })

  it("quarantines the epoch after 2 epochLingerMs if a quorum agrees but some only left", () => {
    const host = closing(2)
    // The other members may never follow, in which case they still need this member.
    expect(host.tick(LINGER)).toEqual([])
    host.hear(1, "closing", TWO, 1, 4)
    expect(host.tick()).toEqual(["1 over"])
    // Only two of the four members of the next epoch agree: this node and the new one.
    expect(host.tick(3 * LINGER)).toEqual([])
    host.idle = false
    host.epochs.handleEnded(1, 3)
    expect(host.tick()).toEqual(["abandoning unfinished work: epoch 1 is ending", "set aside 1"])
  })

  it("quarantines the epoch when a member reports that a later epoch has ended", () => {
    const host = closing(2)
    host.hear(1, "closing", TWO, 1, 4)
    expect(host.tick(LINGER)).toEqual(["1 over"])
    expect(host.tick(3 * LINGER)).toEqual([])
    host.epochs.handleEnded(2, 3)
    expect(host.tick()).toEqual(["set aside 1"])
  })

  it("resumes closing after a restart from the epoch states in the WALs", () => {
    const host = new Host(2)
    host.epochs.announce(ONE)
    host.epochs.announce(TWO)
    host.hear(1, "over", TWO, 2)
    host.hear(2, "active", undefined, 2)
    expect(host.tick(2 * LINGER)).toEqual(["open 1", "open 2"])
    host.hear(1, "over", TWO, 1, 3, 4)
    expect(host.tick()).toEqual(["drop 1"])
  })

  it("does not activate the successor twice while the WAL write is pending", () => {
    const host = inTwo(2)
    host.stuck = true
    host.links(2, 3, 4, 5)
    host.epochs.activate(2)
    expect([...host.tick(), ...host.tick(LINGER)]).toEqual(["2 active"])
  })
})

describe("Epochs: handing off state machines", () => {
  const inheriting = (self: NodeId): Host => {
    const host = new Host(self, 0, true)
    host.waiting.add(2)
    host.epochs.announce(ONE)
    host.epochs.announce(TWO)
    host.links(2, 2, 3, 4, 5)
    host.tick()
    return host
  }

  it("closes the old epoch first, and starts the next epoch from its final state", () => {
    const host = inheriting(2)
    host.lacking.add(2)
    host.epochs.activate(2)
    expect(host.tick(LINGER)).toEqual(["1 closing"])
    host.hear(1, "over", TWO, 2)
    expect(host.tick()).toEqual(["begin 2 after 1"])
    host.lacking.delete(2)
    expect(host.tick()).toEqual(["2 active"])
  })

  it("closes the old epoch only after each new member has prefetched the state", () => {
    const host = inheriting(2)
    host.lacking.add(2)
    host.epochs.activate(2)
    expect(host.tick()).toEqual([])
    host.fetched.set(5, false)
    expect(host.tick(LINGER)).toEqual(["offer 1 to 2"])
    host.fetched.set(5, true)
    expect(host.tick()).toEqual(["1 closing"])
  })

  it("offers the state to every possible successor, regardless of announcement order", () => {
    const host = new Host(2, 0, true)
    for (const plan of [ONE, PLANS[2]!, TWO]) host.epochs.add(plan)
    host.fetched.set(4, false)
    expect(host.tick()).toEqual(expect.arrayContaining(["offer 1 to 2", "offer 1 to 3"]))
  })

  it("closes the old epoch after epochLingerMs if a new member is not connected", () => {
    for (const hasFetched of [undefined, false]) {
      const host = inheriting(2)
      host.up.delete("2 5")
      if (hasFetched !== undefined) host.fetched.set(5, hasFetched)
      host.epochs.activate(2)
      expect(host.tick(LINGER - 1)).not.toContain("1 closing")
      expect(host.tick(1)).toContain("1 closing")
    }
  })

  it("closes the old epoch after 10 epochLingerMs if a new member never finishes its fetch", () => {
    const host = inheriting(2)
    host.fetched.set(5, false)
    host.epochs.activate(2)
    expect(host.tick(10 * LINGER - 1)).not.toContain("1 closing")
    expect(host.tick(1)).toContain("1 closing")
  })

  it("does not close the old epoch if new members alone would form a quorum of the next", () => {
    const host = new Host(2, 0, true)
    host.lacking.add(2)
    for (const plan of [ONE, makePlan(2, 2, 5, 6, 7)]) host.epochs.announce(plan)
    host.links(2, 5, 6, 7)
    host.epochs.activate(2)
    expect(host.tick(LINGER)).toEqual(["open 1", "open 2"])
  })

  it("offers the state only once the next epoch's replica is running", () => {
    const host = inheriting(2)
    host.stopped.add(2)
    host.fetched.set(5, false)
    expect(host.tick()).toEqual([])
    host.stopped.delete(2)
    expect(host.tick()).toEqual(["offer 1 to 2"])
  })

  it("starts a new member without a state only if its earlier epoch cannot reach a quorum", () => {
    const joining = (...linked: Array<NodeId>) => {
      const host = new Host(5, 0, true)
      host.waiting.add(3)
      for (const plan of [TWO, makePlan(3, 2, 3, 4, 5)]) host.epochs.announce(plan)
      host.links(2, ...linked)
      expect(host.tick(LINGER - 1)).not.toContain("begin 3 after undefined")
      return host.tick(1)
    }
    expect(joining(2)).toContain("begin 3 after undefined")
    expect(joining(2, 3)).not.toContain("begin 3 after undefined")
  })

  it("staggers the next epoch's checkpoint, and thus the old epoch's deletion, by rank", () => {
    const host = inheriting(2)
    host.hear(1, "over", TWO, 1, 2, 3, 4)
    host.hearEstablished(2, 2, 3, 4, 5)
    expect(host.tick()).toEqual(["begin 2 after 1"])
    // Node 2 is the second of four members.
    expect(host.tick(1.25 * LINGER - 1)).toEqual([])
    expect(host.tick(1)).toEqual(["drop 1"])
  })

  it("prefetches the state at a new member until a correct peer has activated the epoch", () => {
    const host = new Host(5, 0, true)
    host.lacking.add(2)
    host.epochs.announce(TWO)
    expect(host.tick()).toContain("fetch for 2")
    host.hear(2, "active", undefined, 3)
    expect(host.tick()).toContain("fetch for 2")
    host.hear(2, "active", undefined, 4)
    expect(host.tick()).toEqual([])
  })

  it("does not initiate closing at a member that is being removed", () => {
    const host = inheriting(1)
    host.epochs.activate(2)
    expect(host.tick()).toEqual([])
    host.hear(1, "closing", TWO, 2, 3)
    expect(host.tick()).toEqual(["1 closing"])
  })

  describe("at a departing member, if the continuing members weigh at most the old f", () => {
    const departing = (): Host => {
      const host = new Host(1, 0, true)
      const getWeight = (node: NodeId) => (node === 1 ? 16 : 1)
      const system = makeQuorumSystem([1, 2, 3, 4], "byzantine", 6, {}, undefined, getWeight)
      host.epochs.announce({ ...ONE, system })
      host.epochs.announce(TWO)
      host.tick()
      return host
    }

    it("closes the old epoch once a correct member of the activated epoch has closed it", () => {
      const host = departing()
      host.epochs.activate(2)
      host.hear(1, "closing", TWO, 2)
      host.hear(1, "closing", RIVAL, 4)
      expect(host.tick(LINGER)).toEqual([])
      host.hear(1, "closing", TWO, 3)
      expect(host.tick()).toEqual(["1 closing"])
    })

    it("does not close the old epoch until the operator activates the next epoch", () => {
      const host = departing()
      host.hear(1, "closing", TWO, 2, 3, 4)
      expect(host.tick(LINGER)).toEqual([])
      host.epochs.activate(2)
      expect(host.tick()).toEqual(["1 closing"])
    })

    it("discards the activation when the next epoch is canceled", () => {
      const host = departing()
      host.epochs.activate(2)
      host.epochs.cancel(2)
      host.epochs.announce(TWO)
      host.hear(1, "closing", TWO, 2, 3, 4)
      expect(host.tick(LINGER)).toEqual(["cancel 2"])
    })
  })

  it("keeps the old epoch until a quorum of the next epoch has the state", () => {
    const host = inheriting(2)
    host.epochs.activate(2)
    host.hear(1, "over", TWO, 1, 2, 3)
    host.hear(2, "active", undefined, 2)
    expect(host.tick(3 * LINGER)).toEqual(["begin 2 after 1"])
    host.hear(2, "active", undefined, 3, 5)
    expect(host.tick(3 * LINGER)).toEqual([])
    // Node 3 may be faulty, so node 4 would not yet hear from f + 1 members that it may continue.
    host.hearEstablished(2, 3)
    expect(host.tick(3 * LINGER)).toEqual([])
    host.hearEstablished(2, 5)
    expect(host.tick()).toEqual(["drop 1"])
  })

  it("reports an epoch as established once a correct member does", () => {
    const host = inheriting(2)
    host.hear(1, "over", TWO, 2)
    host.hear(2, "active", undefined, 2)
    host.hearEstablished(2, 3)
    host.tick()
    expect([...host.established]).toEqual([])
    host.hearEstablished(2, 5)
    host.tick()
    expect([...host.established]).toEqual([2])
  })

  it("gives up an epoch that only one peer has ended and only one still serves", () => {
    const host = inheriting(2)
    host.hearEstablished(2, 5)
    expect(host.tick(9 * LINGER)).toEqual([])
    // Node 1 has left and node 4 is faulty, so this node can never finish epoch 1.
    host.epochs.handleEnded(1, 3)
    expect(host.tick()).toEqual(["set aside 1", "begin 2 after undefined"])
  })

  it("does not quarantine the epoch of a new member that has never had the state", () => {
    const host = new Host(5, 0, true)
    host.lacking.add(2)
    host.epochs.announce(TWO)
    host.tick()
    for (const member of [3, 4]) host.epochs.handleEnded(2, member, PLANS[2]!.encodedConfig)
    expect(host.tick()).toEqual(["drop 2"])
  })

  it("does not give up an epoch on the word of one member", () => {
    const host = inheriting(2)
    host.hearEstablished(2, 3)
    host.epochs.handleEnded(1, 3)
    // Peers also end an epoch that was canceled.
    host.epochs.handleEnded(2, 4)
    expect(host.tick(9 * LINGER)).toEqual([])
  })

  it("keeps the old epoch at a removed member until enough peers no longer need it", () => {
    const leaving = () => {
      const host = inheriting(1)
      // Node 2 may be faulty and node 5 is new, so node 4 may still need this member's state.
      host.hear(1, "over", TWO, 1, 2, 3)
      expect(host.tick(9 * LINGER)).toEqual([])
      return host
    }
    const [seeing, told] = [leaving(), leaving()]
    seeing.hear(1, "over", TWO, 4)
    expect(seeing.tick()).toEqual(["drop 1"])
    for (const member of [3, 4]) told.epochs.handleEnded(1, member)
    expect(told.tick()).toEqual(["set aside 1"])
  })

  it("drops the old epoch early when consecutive membership changes accumulate", () => {
    const host = inheriting(2)
    host.epochs.activate(2)
    host.hear(1, "over", TWO, 1, 2, 3)
    host.hearEstablished(2, 2, 3, 5)
    expect(host.tick()).toEqual(["begin 2 after 1"])
    host.epochs.add(makePlan(11, 2, 3, 4, 5))
    expect(host.tick(2 * CALL_TIMEOUT_MS)).toEqual(["open 11"])
    host.epochs.add(makePlan(12, 2, 3, 4, 5))
    expect(host.tick()).toEqual(["open 12", "drop 1"])
  })

  it("passes the state through consecutive epochs in order after a restart", () => {
    const three = PLANS[2]!
    const host = new Host(2, 0, true)
    for (const number of [2, 3]) host.waiting.add(number)
    // The latest epoch is announced first.
    for (const plan of [three, ONE, TWO]) host.epochs.announce(plan)
    host.hear(1, "over", TWO, 2)
    host.hear(2, "over", three, 2)
    host.hear(3, "active", undefined, 2)
    const began = host.tick().filter((event) => event.startsWith("begin"))
    expect(began).toEqual(["begin 2 after 1", "begin 3 after 2"])
  })

  it("keeps the old epoch until this node has the state for the next epoch", () => {
    const host = inheriting(2)
    host.lacking.add(2)
    host.epochs.activate(2)
    expect(host.tick(LINGER)).toEqual(["1 closing"])
    host.hear(1, "over", TWO, 1, 2, 3, 4)
    expect(host.tick(3 * LINGER)).toEqual(["begin 2 after 1"])
    host.hearEstablished(2, 3, 4, 5)
    expect(host.tick()).toEqual([])
    host.lacking.delete(2)
    expect(host.tick()).toEqual(["2 active", "drop 1"])
  })

  it("quarantines an epoch that peers have deleted, and starts the next without a state", () => {
    const host = inheriting(2)
    // Node 1 is being removed and may delete the epoch early, so its report does not count.
    host.epochs.handleEnded(1, 1)
    host.epochs.handleEnded(1, 3)
    expect(host.tick()).not.toContain("set aside 1")
    host.epochs.handleEnded(1, 4)
    expect(host.tick()).toEqual(["set aside 1", "begin 2 after undefined"])
  })

  it("does not hand off a state that it lacks because an earlier epoch's WAL is gone", () => {
    const three = PLANS[2]!
    const host = new Host(2, 1, true)
    host.waiting.add(3)
    host.lacking.add(2)
    host.epochs.announce(TWO)
    host.epochs.announce(three)
    host.hear(2, "over", three, 2)
    expect(host.tick(LINGER)).toEqual(["open 2", "open 3"])
    for (const member of [3, 4]) host.epochs.handleEnded(2, member)
    expect(host.tick()).toEqual(["set aside 2", "begin 3 after undefined"])
  })
})

it("Epochs keeps at most EPOCHS_MAX canceled epochs, and does not claim that others ended", () => {
  const host = new Host(2)
  host.epochs.announce(ONE)
  const count = EPOCHS_MAX + 2
  for (let number = 2; number < 2 + count; number++) {
    const encodedConfig = Uint8Array.of(number)
    host.epochs.announce({ ...TWO, number, encodedConfig })
    host.epochs.cancel(number)
  }
  expect(host.epochs.canceled.map(({ number }) => number)).toEqual([4, 5, 6, 7])
  expect(host.tick().filter((event) => /^(drop|forget)/.test(event))).toEqual([
    "forget 2",
    "forget 3"
  ])
})

describe("Epochs: a lagging member, which cannot tell which epochs the group has chosen", () => {
  const [THREE, FOUR] = [PLANS[2]!, PLANS[3]!]
  /** Node 3 knows the given epochs after the first only as announcements. */
  const lagging = (inherits: boolean, ...plans: ReadonlyArray<EpochPlan>): Host => {
    const host = new Host(3, 0, inherits)
    for (const plan of [ONE, ...plans]) host.epochs.add(plan)
    host.tick()
    return host
  }
  const endFirst = (host: Host): ReadonlyArray<string> => {
    for (const peer of [2, 4]) host.epochs.handleEnded(1, peer)
    return host.tick(2 * LINGER)
  }

  it.each([true, false])("resumes a canceled epoch that it cannot follow (state: %s)", (state) => {
    const host = lagging(state, TWO, THREE)
    host.hear(1, "over", TWO, 3)
    host.epochs.announce(FOUR)
    expect(host.epochs.canceled).toEqual([THREE])
    expect(endFirst(host)).not.toContain("drop 3")
    expect(host.epochs.numbers.toSorted()).toEqual([2, 3, 4])
  })

  it("does not end a canceled epoch that would add it again after its removal", () => {
    const host = new Host(1, 0, true)
    for (const plan of [ONE, TWO, THREE]) host.epochs.add(plan)
    host.hear(1, "over", TWO, 1)
    host.epochs.cancel(3)
    expect(endFirst(host)).toEqual(["open 1", "open 3", "cancel 3", "set aside 1"])
  })

  it("does not cancel an epoch that a correct member has begun", () => {
    const host = lagging(true, TWO)
    host.hear(2, "active", undefined, 2, 4)
    expect(host.epochs.cancel(2)).toBe(false)
  })

  it.each([true, false])("keeps an ended epoch until reports of it agree (state: %s)", (state) => {
    const host = lagging(state, THREE)
    host.stalled.add(1)
    host.epochs.handleEnded(1, 1, THREE.encodedConfig)
    host.epochs.handleEnded(1, 2, TWO.encodedConfig)
    expect(host.tick(LINGER)).not.toContain("set aside 1")
    host.epochs.handleEnded(1, 4, TWO.encodedConfig)
    expect(host.tick()).toEqual(expect.arrayContaining(["open 2", "set aside 1"]))
  })

  it("gives up an ended epoch if the reports of it never agree", () => {
    const host = lagging(true, THREE)
    host.epochs.handleEnded(1, 1, THREE.encodedConfig)
    host.epochs.handleEnded(1, 2, TWO.encodedConfig)
    expect(host.tick(2 * LINGER)).toContain("set aside 1")
  })

  it("does not take its own choice of a successor for the stop sign's", () => {
    const host = lagging(true, TWO, THREE)
    host.hear(1, "closing", THREE, 3)
    expect(endFirst(host)).toEqual(["set aside 1"])
  })

  it("uses state transfer in a later epoch if the previous one has lost its quorum", () => {
    const host = lagging(true)
    host.waiting.add(2)
    host.epochs.add(TWO)
    host.hear(1, "closing", TWO, 3)
    host.hear(2, "active", undefined, 2)
    expect(host.tick(LINGER)).toEqual(["open 2"])
    host.links(1, 1, 2)
    host.hear(2, "active", undefined, 4)
    expect(host.tick()).toEqual([])
    host.up.clear()
    host.lacking.add(2)
    expect(host.tick()).toEqual(["begin 2 after undefined"])
    // If the node finishes the previous epoch after all, it uses its own copy.
    host.hear(1, "over", TWO, 3)
    host.epochs.tick()
    host.waiting.add(2)
    expect(host.tick()).toEqual(["cancel 2", "open 2", "begin 2 after 1"])
  })

  it("uses state transfer although an abandoned announcement has a quorum", () => {
    const host = new Host(3, 1, true)
    host.waiting.add(3)
    for (const plan of [TWO, THREE]) host.epochs.add(plan)
    host.links(2, 4, 5)
    host.hear(3, "active", undefined, 1, 2)
    expect(host.tick()).toContain("begin 3 after undefined")
  })

  it("does not end the running epoch in favor of one that only this node has activated", () => {
    const host = new Host(2)
    for (const plan of [ONE, TWO, FOUR]) host.epochs.announce(plan)
    host.epochs.activate(4)
    for (const peer of [3, 4]) host.epochs.handleEnded(1, peer, TWO.encodedConfig)
    expect([1, 2, 3, 4].flatMap(() => host.tick(LINGER))).not.toContain("drop 2")
  })

  it("is sent to the epoch that has begun, even while that epoch is closing", () => {
    const host = lagging(true, TWO, THREE)
    host.hear(2, "closing", THREE, 3)
    expect(host.epochs.current).toEqual(TWO.encodedConfig)
    host.hear(2, "over", THREE, 3)
    expect(host.epochs.current).toEqual(THREE.encodedConfig)
  })

  it("ends a skipped epoch only once the successor has the state", () => {
    const host = lagging(true, TWO, THREE)
    host.epochs.cancel(2)
    host.hear(1, "over", THREE, 3)
    expect(host.tick()).toEqual(["cancel 2"])
    host.links(3, 1, 2)
    expect(host.tick()).toEqual(["3 active", "drop 2"])
  })
})

describe("Epochs: a member that was down while its epoch ended", () => {
  it("tells the operator to restart with the latest group file", () => {
    const host = new Host(2)
    host.epochs.announce(ONE)
    host.epochs.handleEnded(1, 3)
    host.epochs.handleEnded(1, 4)
    expect(host.tick()).toEqual([
      "open 1",
      "missed a membership change: epoch 1 ended while this node was unreachable; " +
        "restart this node with the latest group file"
    ])
  })
  it("ignores reports about an epoch that is not running here", () => {
    const host = inTwo(2)
    for (const member of [3, 4]) host.epochs.handleEnded(3, member, PLANS[3]!.encodedConfig)
    expect(host.tick()).toEqual([])
  })
  it("moves to the successor that f + 1 members report", () => {
    const host = new Host(2, 0, true)
    host.epochs.announce(ONE)
    host.epochs.handleEnded(1, 3, TWO.encodedConfig)
    expect(host.tick()).toEqual(["open 1"])
    host.epochs.handleEnded(1, 4, TWO.encodedConfig)
    expect(host.tick()).toEqual(["open 2", "set aside 1"])
  })
  it("quarantines its WAL instead of deleting it, whichever member has moved on", () => {
    for (const left of [1, 3]) {
      const alone = makePlan(2, left)
      PLANS.push(alone)
      for (const self of [1, 2, 3, 4].filter((id) => id !== left)) {
        const host = new Host(self as NodeId, 0, true)
        host.epochs.announce({ ...ONE, system: makeQuorumSystem([1, 2, 3, 4], "crash") })
        host.epochs.handleEnded(1, left as NodeId, alone.encodedConfig)
        expect(host.tick(3 * LINGER)).toEqual(["open 1", "set aside 1"])
      }
      PLANS.pop()
    }
  })
  it("quarantines a stale epoch when a later epoch is dropped", () => {
    const three = PLANS[2]!
    const host = inTwo(2)
    host.epochs.add(three)
    // The node has lost the WAL of epoch 1.
    host.stuck = true
    host.hear(2, "over", three, 2, 3, 4, 5)
    host.hear(3, "active", undefined, 2)
    expect(host.tick(2 * LINGER - 1)).toEqual(["open 3", "1 closing"])
    expect(host.tick(1)).toEqual(["set aside 1", "drop 2"])
    expect(host.epochs.numbers).toEqual([3])
  })
})

describe("Epochs: an old epoch that has lost its quorum", () => {
  const THREE = PLANS[2]!
  /** Node 2 after a restart. No other member of epochs 1 and 2 reports its status any more. */
  const restarted = (inherits: boolean): Host => {
    const host = new Host(2, 0, inherits)
    for (const plan of [ONE, TWO, THREE]) host.epochs.add(plan)
    host.hear(1, "over", TWO, 2)
    host.hear(2, "over", THREE, 2)
    host.hear(3, "active", undefined, 2, 3)
    host.tick()
    return host
  }

  it.each([true, false])("ends once a later epoch has an active quorum (state: %s)", (inherits) => {
    const host = restarted(inherits)
    expect(host.tick(9 * LINGER)).toEqual([])
    host.hearEstablished(3, 3, 4)
    host.tick()
    expect(host.tick(2 * LINGER - 1)).toEqual([])
    expect(host.tick(1)).toEqual(["drop 1", "drop 2"])
  })

  it("keeps running while the later epoch is active at a quorum but not at this node", () => {
    const host = inTwo(2)
    host.hear(2, "active", undefined, 3, 4, 5)
    host.tick()
    expect(host.tick(9 * LINGER)).toEqual([])
  })

  it("keeps its WAL until the later epoch has a checkpoint", () => {
    const host = restarted(true)
    host.secured = false
    host.hearEstablished(3, 3, 4)
    host.tick()
    expect(host.tick(9 * LINGER)).toEqual([])
    host.secured = true
    expect(host.tick()).toEqual(["drop 1", "drop 2"])
  })

  it("does not block a checkpointed epoch after a crash between two deletions", () => {
    const host = new Host(2, 1, true)
    host.lacking.add(2)
    host.waiting.add(3)
    host.checkpointed.add(3)
    for (const plan of [TWO, THREE]) host.epochs.add(plan)
    host.hear(2, "over", THREE, 2)
    expect(host.tick()).toContain("begin 3 after undefined")
  })

  it("ends at a removed member once a correct member of the next epoch has ended it", () => {
    const host = new Host(1)
    host.epochs.announce({ ...ONE, system: makeQuorumSystem([1, 2, 3, 4, 6], "crash") })
    host.epochs.handleEnded(1, 2, TWO.encodedConfig)
    host.tick()
    expect(host.tick(2 * LINGER)).toEqual(["1 over", "set aside 1"])
  })
})

describe("Epochs: an old epoch that is stalled at the startup barrier", () => {
  it("ends at a continuing member once the next epoch has an active quorum", () => {
    const host = inTwo(2)
    host.stalled.add(1)
    host.links(2, 3, 5)
    host.hear(2, "active", undefined, 3, 5)
    expect(host.tick()).toEqual(["2 active", "1 closing"])
    expect(host.tick(2 * LINGER)).toEqual(["set aside 1"])
  })

  it("hands its gaps to the next epoch, even if that has not begun here", () => {
    const host = inTwo(2)
    host.stalled.add(1)
    Object.assign(host, { gaps: 1, secured: false })
    for (const node of [3, 4]) host.epochs.handleEnded(1, node, TWO.encodedConfig)
    expect(host.tick(9 * LINGER)).not.toContain("set aside 1")
    host.secured = true
    expect(host.tick()).toEqual(["set aside 1"])
  })

  it("ends at a removed member once a correct member of the next epoch has ended it", () => {
    const host = inTwo(1)
    host.stalled.add(1)
    host.epochs.activate(2)
    host.epochs.handleEnded(1, 2, TWO.encodedConfig)
    expect(host.tick(9 * LINGER)).toEqual(["1 closing"])
    host.epochs.handleEnded(1, 3, TWO.encodedConfig)
    expect(host.tick()).toEqual(["set aside 1"])
  })
})

describe("Epochs: an abandoned epoch that a Byzantine member claims to use", () => {
  it("ends once a later epoch has an active quorum", () => {
    const host = new Host(5)
    for (const plan of [TWO, PLANS[3]!]) host.epochs.add(plan)
    host.hear(2, "active", undefined, 3)
    host.hear(4, "active", undefined, 1, 4, 5)
    host.tick()
    expect(host.tick(2 * LINGER)).toEqual(["drop 2"])
  })

  it("ends at a removed member that has seen a later epoch become active", () => {
    const four = PLANS[3]!
    const host = inTwo(2)
    host.hear(2, "active", undefined, 3)
    host.hear(1, "over", four, 1, 2, 3, 4)
    expect(host.tick(LINGER)).toEqual(["drop 1"])
    expect(host.tick(LINGER)).toEqual(["drop 2"])
  })
})

describe("Epochs: conflicting announcements with the same number", () => {
  const misled = (): Host => {
    const host = new Host(2, 0, true)
    host.waiting.add(2)
    for (const plan of [ONE, RIVAL]) host.epochs.announce(plan)
    host.tick()
    return host
  }

  it("resolves to the epoch that the stop sign selected", () => {
    const host = misled()
    host.hear(1, "over", TWO, 2)
    expect(host.tick()).toEqual(["cancel 2", "open 2", "begin 2 after 1"])
    expect(host.epochs.plans).toEqual([ONE, TWO])
  })

  it.each([true, false])("never activates the rival of the peers' epoch (state: %s)", (state) => {
    const host = new Host(2, 0, state)
    for (const plan of [ONE, RIVAL]) host.epochs.announce(plan)
    host.links(2, 3, 4)
    host.hear(1, "closing", TWO, 3, 4)
    host.tick()
    expect([host.epochs.plans[1], host.epochs.getState(2)]).toEqual(
      state ? [RIVAL, "announced"] : [TWO, "active"]
    )
  })

  it("resolves to the epoch that correct members run, if this node missed the change", () => {
    const host = misled()
    for (const member of [3, 4]) host.epochs.handleEnded(1, member, TWO.encodedConfig)
    host.tick()
    expect(host.epochs.plans).toEqual([TWO])
  })
})

describe("Epochs: EPOCHS_MAX", () => {
  const later = (number: number): EpochPlan => makePlan(number, 2, 3, 4, 5)

  it("rejects an announcement, but leaves room for epochs that the group has chosen", () => {
    const host = new Host(5)
    for (const number of [11, 12, 13, 14, 15]) host.epochs.announce(later(number))
    expect(host.tick().at(-1)).toBe("too many live epochs: ignoring epoch 15 (limit: 4)")
    for (const number of [15, 16, 17, 18, 19]) host.epochs.add(later(number))
    expect(host.tick().at(-1)).toBe("too many live epochs: ignoring epoch 19 (limit: 8)")
    expect(host.epochs.numbers).toHaveLength(8)
  })

  it("does not count the abandoned epochs that an announcement replaces", () => {
    const host = new Host(2)
    for (const plan of [ONE, later(11), later(12), later(13)]) host.epochs.add(plan)
    host.epochs.announce(later(14))
    expect(host.epochs.numbers).toEqual([1, 14])
  })

  it("eventually stops counting an obsolete epoch that excludes this host", () => {
    const host = new Host(5)
    for (const plan of [PLANS[2]!, PLANS[3]!]) host.epochs.announce(plan)
    host.hear(4, "active", undefined, 1, 4, 5)
    host.tick()
    host.tick(2 * LINGER)
    expect(host.epochs.plans).toEqual([PLANS[3]])
  })
})

it("does not reopen a canceled epoch once a stop sign has named another successor", () => {
  const host = new Host(2, 0, true)
  for (const plan of PLANS.slice(0, 3)) host.epochs.add(plan)
  host.hear(1, "over", TWO, 2)
  expect(host.epochs.cancel(3)).toBe(true)
  for (const peer of [3, 4]) host.epochs.handleEnded(1, peer, TWO.encodedConfig)
  host.tick()
  expect(host.epochs.canceled).toEqual([PLANS[2]])
})

it("cancels an epoch although peers have ended an earlier one with another successor", () => {
  const host = new Host(2, 0, true)
  for (const plan of PLANS.slice(0, 3)) host.epochs.add(plan)
  host.hear(1, "over", TWO, 2)
  for (const peer of [3, 4]) host.epochs.handleEnded(1, peer, TWO.encodedConfig)
  expect(host.epochs.cancel(3)).toBe(true)
})
