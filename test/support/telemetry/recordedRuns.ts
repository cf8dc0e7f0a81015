/** Small handwritten recorded runs. */
import type { LoggedEvent } from "../../../src/telemetry/eventLog.ts"

export const at = (atMs: number, at: number | string) => ({ atMs, at })

export const ECHO = "rb.v1.Broadcast/Echo"
const BROADCAST = "rb.v1.Broadcast/Broadcast"
export const CLIENT = "client 1"

/**
 * Returns the events of a call to three nodes that echo to each other. Node 3's echo to node 1 is
 * lost, but a later message on the same link arrives.
 */
export const makeBroadcastEvents = (
  lane: string,
  fromMs: number,
  call = 1
): ReadonlyArray<LoggedEvent> => {
  const nodes = [1, 2, 3]
  const named = { lane, index: 1 }
  const request = { message: "request", ...named, method: BROADCAST } as const
  const echo = { ...named, method: ECHO, round: 0 }
  const reply = { message: "reply", ...named } as const
  const from = (ms: number, place: number | string) => at(fromMs + ms, place)
  return [
    { ...from(0, CLIENT), kind: "called", call, method: BROADCAST },
    ...nodes.flatMap((node): ReadonlyArray<LoggedEvent> => {
      const message = { message: "phase", ...echo, sequence: node } as const
      const others = nodes.filter((other) => other !== node)
      const reached = others.filter((other) => node !== 3 || other !== 1)
      const content = { text: "a" }
      return [
        { ...from(0, CLIENT), kind: "sent", to: node, ...request },
        { ...from(2 + node, node), kind: "received", from: CLIENT, ...request, content },
        { ...from(2 + node, node), kind: "handled", ...request, directives: ["forward"] },
        { ...from(2 + node, node), kind: "logged", ...echo, sequence: node },
        {
          ...from(2 + node, node),
          kind: "handled",
          ...echo,
          author: node,
          value: "a",
          directives: ["wait"]
        },
        ...others.map((to) => ({ ...from(3 + node, node), kind: "sent", to, ...message }) as const),
        ...reached.flatMap((to): ReadonlyArray<LoggedEvent> => {
          const here = from(7 + 2 * node + to, to)
          return [
            { ...here, kind: "received", from: node, ...message, content },
            { ...here, kind: "handled", ...echo, author: node, value: "a", directives: ["reply"] }
          ]
        }),
        { ...from(20 + node, node), kind: "final", ...named },
        { ...from(20 + node, node), kind: "sent", to: CLIENT, ...reply, content },
        { ...from(24 + node, CLIENT), kind: "received", from: node, ...reply }
      ]
    }),
    { ...from(25, 3), kind: "sent", to: 1, message: "progress" },
    { ...from(26, 1), kind: "received", from: 3, message: "progress" },
    { ...from(26, CLIENT), kind: "ended", call, method: BROADCAST, code: "ok" }
  ]
}
