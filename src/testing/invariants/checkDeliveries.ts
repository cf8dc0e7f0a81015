import type { NodeId } from "../../base/NodeId.ts"
import type { ProtocolSpec } from "../../server/engine/types/protocol.ts"
import type { DeliveredEntry } from "../../server/engine/types/walRecord.ts"
import { formatLane, isSession } from "../../wire/messages/laneKey.ts"

/**
 * Checks deliveries, in which a node passes the outcome of a protocol instance to the protocol's
 * `deliver` callback. A correct node must deliver each instance at most once, and must log the
 * delivery before it invokes the callback.
 */
export class DeliveryChecker {
  private readonly fail: (reason: string) => void
  private readonly durable: boolean
  /** Durable deliveries, as "node lane/index". */
  private readonly loggedAt = new Set<string>()

  constructor(fail: (reason: string) => void, durable: boolean) {
    this.fail = fail
    this.durable = durable
  }

  onLogged(node: NodeId, { lane, index }: DeliveredEntry): void {
    const key = toDeliveryKey(node, formatLane(lane), index)
    if (this.loggedAt.has(key))
      this.fail(`at most once: node ${node} delivered ${formatLane(lane)}/${index} twice`)
    this.loggedAt.add(key)
  }

  /**
   * Returns true if a delivery has finished the instance. This never holds in a client's session,
   * because the instances of a session are calls, which finish only with their reply.
   */
  hasFinished(node: NodeId, lane: string, index: number): boolean {
    return !isSession(lane) && this.loggedAt.has(toDeliveryKey(node, lane, index))
  }

  /** Wraps `deliver` to check that each delivery is already durable (guarantee P11). */
  wrap(spec: ProtocolSpec): ProtocolSpec {
    const deliver = spec.stateful?.deliver
    if (deliver === undefined) return spec
    return {
      ...spec,
      stateful: {
        ...spec.stateful,
        deliver: {
          ...deliver,
          to: (message, delivery) => {
            const { self, lane, index } = delivery
            if (this.durable && !this.loggedAt.has(toDeliveryKey(self, lane, index))) {
              this.fail(
                `P11: node ${self} delivered ${lane}/${index} before the delivery was durable`
              )
            }
            deliver.to(message, delivery)
          }
        }
      }
    }
  }
}

const toDeliveryKey = (node: NodeId, lane: string, index: number): string =>
  `${node} ${lane}/${index}`
