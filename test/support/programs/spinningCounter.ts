/** One replica of a counter service whose `spin` command never terminates. */
import { createServer } from "node:http"
import { replicated } from "quorate/replicated"

const counter = replicated({
  name: "counter",
  state: () => ({ count: 0 }),
  commands: {
    add: (state, _: null) => ++state.count,
    spin: (state, _: null): void => {
      for (;;) state.count++
    }
  }
})
const { PORT, ID, NODES, DATA_DIR = "" } = process.env
const node = await counter.start({ nodes: NODES, id: ID, dataDir: DATA_DIR })
/** A spinning replica occupies a CPU core, which can slow down the other replicas' election. */
const LONG_TIMEOUT = { timeoutMs: 300_000 }
createServer((request, response) => {
  const call =
    request.url === "/spin" ? node.spin(null, LONG_TIMEOUT) : node.add(null, LONG_TIMEOUT)
  call.then(
    (count) => response.end(`${count}`),
    (error) => response.writeHead(500).end(`${error}`)
  )
}).listen(Number(PORT), "127.0.0.1", () => console.log("it runs"))
