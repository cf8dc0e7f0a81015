/**
 * `flood.ts PORT COUNT` opens many connections from several loopback addresses and holds them open.
 * It prints how many it opened, and exits when its standard input closes.
 */
import { connect } from "node:net"

const [port, count] = process.argv.slice(2).map(Number) as [number, number]
const ADDRESSES = 8
/** The number of connections to open at once. More could overflow the listen backlog. */
const BATCH = 200

let [opened, failed, lacking] = [0, 0, 0]

const openConnection = (i: number): Promise<void> =>
  new Promise((resolve) => {
    const socket = connect({
      host: "127.0.0.1",
      port,
      localAddress: `127.0.9.${1 + (i % ADDRESSES)}`
    })
    socket.once("connect", () => {
      opened++
      resolve()
    })
    socket.on("error", (error: NodeJS.ErrnoException) => {
      if (error.code === "EMFILE" || error.code === "ENFILE") lacking++
      else failed++
      resolve()
    })
    socket.resume()
  })

for (let i = 0; i < count && lacking === 0; i += BATCH) {
  await Promise.all(
    Array.from({ length: Math.min(BATCH, count - i) }, (_, j) => openConnection(i + j))
  )
}
process.stdout.write(`${JSON.stringify({ opened, failed, lacking })}\n`)
process.stdin.resume().on("end", () => process.exit(0))
