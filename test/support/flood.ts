/**
 * Opens many connections from several loopback addresses and keeps them open: `flood.ts PORT
 * COUNT`. Prints how many it could open, and ends with its input.
 */
import { connect } from "node:net"

const [port, count] = process.argv.slice(2).map(Number) as [number, number]
const ADDRESSES = 8
/** Connections to open at once. More could fill the backlog of the listener. */
const BATCH = 200

let [opened, failed, lacking] = [0, 0, 0]

const one = (i: number): Promise<void> =>
  new Promise((over) => {
    const socket = connect({
      host: "127.0.0.1",
      port,
      localAddress: `127.0.9.${1 + (i % ADDRESSES)}`
    })
    socket.once("connect", () => {
      opened++
      over()
    })
    socket.on("error", (error: NodeJS.ErrnoException) => {
      if (error.code === "EMFILE" || error.code === "ENFILE") lacking++
      else failed++
      over()
    })
    socket.resume()
  })

for (let i = 0; i < count && lacking === 0; i += BATCH) {
  await Promise.all(Array.from({ length: Math.min(BATCH, count - i) }, (_, j) => one(i + j)))
}
process.stdout.write(`${JSON.stringify({ opened, failed, lacking })}\n`)
process.stdin.resume().on("end", () => process.exit(0))
