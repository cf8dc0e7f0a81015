/** Counts the links that this process dials. */
import { subscribe, unsubscribe } from "node:diagnostics_channel"
import type { ClientHttp2Stream, OutgoingHttpHeaders } from "node:http2"
import { onTestFinished } from "vitest"

const CREATED = "http2.client.stream.created"

/** Returns live counts of the links that open and close until the test finishes. */
export const watchLinks = (): { readonly opened: number; readonly ended: number } => {
  const counts = { opened: 0, ended: 0 }
  const created = (event: unknown): void => {
    const { stream, headers } = event as {
      readonly stream: ClientHttp2Stream
      readonly headers: OutgoingHttpHeaders
    }
    if (headers[":path"] !== "/quorate.v1.Peer/Link") return
    counts.opened++
    stream.once("close", () => counts.ended++)
  }
  subscribe(CREATED, created)
  onTestFinished(() => void unsubscribe(CREATED, created))
  return counts
}
