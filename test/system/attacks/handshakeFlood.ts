/** Floods a node with TLS handshakes over one connection, by replaying one ClientHello. */
import { connect } from "node:http2"
import { CLIENT_HELLO, isServerHello } from "../../support/network/clientHello.ts"

const LINK = {
  ":method": "POST",
  ":path": "/quorate.v1.Peer/Link",
  "content-type": "application/connect+proto",
  "connect-protocol-version": "1"
}

export interface FloodResult {
  /** The number of handshakes for which the node performed a key exchange and signed. */
  readonly signed: number
  /** The HTTP status of each rejected stream. */
  readonly refused: ReadonlyArray<number>
  /** The number of handshakes started. It is below `count` if the node closed the connection. */
  readonly begun: number
}

/** Starts up to `count` handshakes, `atOnce` at a time, until the node closes the connection. */
export const floodHandshakes = (port: number, count: number, atOnce = 16): Promise<FloodResult> =>
  new Promise((resolve) => {
    const session = connect(`http://127.0.0.1:${port}`)
    const refused: Array<number> = []
    let [begun, signed] = [0, 0]
    const next = (): void => {
      if (begun === count || session.closed || session.destroyed) return session.close()
      begun++
      const stream = session.request(LINK)
      stream.on("error", () => {})
      stream.once("response", ({ ":status": status }) => {
        if (status !== 200) refused.push(Number(status))
      })
      stream.once("data", (answer: Buffer) => {
        if (isServerHello(answer)) signed++
        // End the stream gracefully, because a node disconnects a client that resets many streams.
        stream.end()
      })
      stream.resume()
      stream.once("close", next)
      stream.write(CLIENT_HELLO)
    }
    session.on("error", () => {})
    session.once("close", () => resolve({ signed, refused, begun }))
    for (let i = 0; i < atOnce; i++) next()
  })
