/**
 * Discovery on the local network, through DNS-based service discovery over multicast DNS (mDNS).
 *
 * Each announcement is one service instance, whose TXT record holds the signed address. This module
 * keeps nothing that it receives, so a flood cannot make it grow.
 * @source RFC 6762 and RFC 6763
 */
import { createSocket } from "node:dgram"
import * as Effect from "effect/Effect"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { makeConfigError } from "../../group/errors.ts"
import type { Announcement } from "../../link/addressBook.ts"
import type { Discovery } from "./discovery.ts"
import { decodeAnnouncements, encodeAnnouncement, limitPackets, SERVICE } from "./mdnsRecords.ts"

/** The shortest interval between two responses of a node, however many queries arrive. */
const RESPONSE_INTERVAL_MS = 250

/**
 * Discovers members on the local IPv4 network with multicast DNS (mDNS). A node also announces its
 * own address, signed with its key. The layer fails with `GroupConfigError` if the optional peer
 * dependency `multicast-dns` is not installed, or if UDP port 5353 cannot be opened.
 *
 * @source RFC 6762 and RFC 6763
 * @example
 * ```ts
 * import { NodeGroup } from "quorate/platform-node"
 *
 * const GroupLive = NodeGroup.layerFile("group.json", { discovery: NodeGroup.multicastDns() })
 * ```
 */
export const multicastDns = (): Discovery => ({
  open: Effect.fnUntraced(function* ({ onAnnounced, onWarning }) {
    const socket = yield* openSocket
    const onSent = (error: Error | null): void => {
      if (error)
        onWarning(`multicast failed: ${getErrorMessage(error)}; add a route to 224.0.0.251`)
    }
    let getAnnouncements = (): ReadonlyArray<Announcement> => []
    let cooldown: ReturnType<typeof setTimeout> | undefined
    let isResponseDue = false
    const respond = (): void => {
      isResponseDue = cooldown !== undefined
      if (isResponseDue) return
      for (const announcement of getAnnouncements())
        socket.respond(encodeAnnouncement(announcement), onSent)
      cooldown = setTimeout(() => {
        cooldown = undefined
        if (isResponseDue) respond()
      }, RESPONSE_INTERVAL_MS)
    }
    socket.on("response", (response) => decodeAnnouncements(response).forEach(onAnnounced))
    socket.on("query", ({ questions = [] }) => {
      if (questions.some(({ name }) => name.toLowerCase() === SERVICE)) respond()
    })
    yield* Effect.addFinalizer(() =>
      Effect.sync(() => {
        socket.removeAllListeners("response").removeAllListeners("query")
        clearTimeout(cooldown)
      })
    )
    return {
      lookup: () => socket.query([{ name: SERVICE, type: "PTR" }], onSent),
      announce: (current) => {
        getAnnouncements = current
        respond()
      }
    }
  })
})

const openSocket = Effect.gen(function* () {
  // Bundlers tolerate a missing package only if its import has a `catch` of its own.
  const library = yield* Effect.promise(() => import("multicast-dns").catch(() => undefined))
  if (library === undefined) {
    const hint = "install it with `npm install multicast-dns`"
    return yield* makeConfigError("multicast DNS", "failed to load the package multicast-dns", hint)
  }
  const socket = yield* Effect.acquireRelease(
    Effect.sync(() => {
      const udp = createSocket({ type: "udp4", reuseAddr: true })
      const mdns = library.default({ socket: udp })
      limitPackets(udp)
      return mdns
    }),
    (it) => Effect.callback<void>((resume) => it.destroy(() => resume(Effect.void)))
  )
  const hint = "stop the program that holds UDP port 5353 exclusively"
  yield* Effect.callback<void, Error>((resume) => {
    socket.once("ready", () => resume(Effect.void))
    // This listener stays, because an error without a listener would end the process.
    socket.on("error", (error) => resume(Effect.fail(error)))
  }).pipe(
    Effect.mapError((error) => makeConfigError("multicast DNS", getErrorMessage(error), hint))
  )
  return socket
})
