/** One replica of a counter service whose commands `spin` and `loop` never terminate. */
import { createServer } from "node:http"
import { replicated } from "quorate-replicated"

const spin = (state: { count: number }, _: null): void => {
  for (;;) state.count++
}
const counter = replicated({
  name: "counter",
  state: () => ({ count: 0 }),
  commands: {
    add: (state, _: null) => ++state.count,
    spin,
    loop: spin
  }
})
const { PORT } = process.env
const node = await counter.start({})
/** A spinning replica occupies a CPU core, which can slow down the other replicas' election. */
const LONG_TIMEOUT = { timeoutMs: 300_000 }
createServer((request, response) => {
  const [, name, idempotencyKey] = request.url!.split("/")
  const call = node.commands[name as "add" | "spin" | "loop"](null, {
    ...LONG_TIMEOUT,
    idempotencyKey
  })
  call.then(
    (count) => response.end(`${count}`),
    (error) => response.writeHead(500).end(`${error}`)
  )
}).listen(Number(PORT), "127.0.0.1", () => console.log("it runs"))
