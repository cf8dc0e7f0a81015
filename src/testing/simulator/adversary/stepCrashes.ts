/**
 * Crashes nodes at one step of the protocol, and restarts them at once. A node that forgets a vote
 * does harm only if it restarts between that vote and the next message that depends on it, which a
 * crash at a random time seldom achieves. A run therefore picks one phase, and crashes the nodes
 * that send it, either before the message is durable or as it leaves.
 */
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { SimHost } from "../replica/simHost.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { FaultLog } from "./faultLog.ts"
import type { ProtocolObserver } from "./protocolObserver.ts"

interface StepCrashesOptions {
  readonly time: VirtualTime
  readonly hosts: ReadonlyArray<SimHost>
  /** The nodes that may crash. */
  readonly crashing: ReadonlyArray<NodeId>
  readonly observer: ProtocolObserver
  readonly log: FaultLog
}

/** Every restart delays the run by a reconnection. */
const CRASHES_MAX = 12

/** The crashes end when the observer's `onStep` is reset. */
export const startStepCrashes = (options: StepCrashesOptions, random: Prng): void => {
  const { observer, time, log, hosts, crashing } = options
  const [choice, perMille] = [random.below(2 ** 30), random.pick([300, 1000])]
  const awaitsSync = random.chance(700)
  const planned = log.plan(Array.from({ length: CRASHES_MAX }, () => ({ random: random.fork() })))
  const crashed = new Set<NodeId>()
  observer.onStep = (node, name, isSent) => {
    if (isSent !== awaitsSync || name !== observer.pickStep(choice) || crashed.has(node)) return
    if (planned.length === 0 || !crashing.includes(node) || !random.chance(perMille)) return
    const { position, random: own } = planned.shift()!
    crashed.add(node)
    // A short wait lets some of the messages arrive.
    time.after(own.below(own.pick([1, 10])), () => {
      crashed.delete(node)
      const host = hosts.find((it) => it.node === node)!
      if (observer.onStep === undefined || !host.mayCrash) return
      const when = isSent ? `after it ${name}` : `before it ${name}`
      log.add(position, "kill", `node ${node} crashed and restarted just ${when}`)
      host.restart(1)
    })
  }
}
