/** Helpers for testing a transport's connections without a host. */
import { Effect } from "effect"
import { onTestFinished } from "vitest"
import type { Connection, ConnectionEvents, Packet } from "../../../src/base/ports.ts"
import type { HostServices, Listener, Transport } from "../../../src/runtime/transport/Transport.ts"
import { findFreePorts } from "../processes/program.ts"

/** Records the events of one end of a connection. */
export class ConnectionRecorder {
  readonly packets: Array<Packet> = []
  closes: Array<string> = []
  drains = 0
  readonly departures: Array<string> = []
  private readonly waiting: Array<() => void> = []
  readonly events: ConnectionEvents = {
    onPacket: (packet) => {
      this.packets.push(packet)
      this.wake()
    },
    onDrain: () => {
      this.drains++
      this.wake()
    },
    onGoAway: (why) => {
      this.departures.push(why)
      this.wake()
    },
    onClose: (reason) => {
      this.closes.push(reason)
      this.wake()
    }
  }
  private wake(): void {
    for (const resolve of this.waiting.splice(0)) resolve()
  }
  async until(condition: () => boolean): Promise<void> {
    while (!condition()) await new Promise<void>((resolve) => this.waiting.push(resolve))
  }
}

/** Returns host services that accept links and serve nothing else. */
export const makeHostServices = (accept: HostServices["accept"]): HostServices => ({
  accept,
  services: [],
  unary: () => () => {},
  onProtocolError: () => {}
})

export const findFreeAddress = async (): Promise<string> =>
  `127.0.0.1:${(await findFreePorts(1))[0]}`

export const listen = async (
  transport: Transport["Service"],
  at: string,
  accept: HostServices["accept"]
) => {
  const listener = await Effect.runPromise(transport.listen(at, makeHostServices(accept)))
  onTestFinished(() => Effect.runPromise(listener.close))
  return listener
}

export interface ConnectionPair {
  readonly near: ConnectionRecorder
  readonly far: ConnectionRecorder
  readonly dialled: Connection
  readonly accepted: Connection
  readonly listener: Listener
  readonly at: string
}

/** Opens a connection and exchanges one packet each way. `trusting` marks it as authenticated. */
export const connectPair = async (
  transport: Transport["Service"],
  trusting = true
): Promise<ConnectionPair> => {
  const at = await findFreeAddress()
  const near = new ConnectionRecorder()
  const far = new ConnectionRecorder()
  let accepted: Connection | undefined
  const listener = await listen(transport, at, (connection) => {
    accepted = connection
    connection.send({ frame: Uint8Array.of(2) })
    return far.events
  })
  const dialled = transport.dial(at, near.events)
  dialled.send({ frame: Uint8Array.of(1) })
  await near.until(() => near.packets.length === 1)
  await far.until(() => far.packets.length === 1)
  if (trusting) for (const connection of [dialled, accepted!]) connection.markAuthenticated()
  return { near, far, dialled, accepted: accepted!, listener, at }
}
