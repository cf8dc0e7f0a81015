/**
 * A replica or a client of a counter: `counter.ts replica|client JSON_OPTIONS`.
 * The client makes calls until its input ends, and must then exit by itself.
 */
import { once } from "node:events"
import { replicated } from "quorate-replicated"

const counter = replicated({
  name: "counter",
  state: () => ({ count: 0 }),
  commands: { add: (state, _: null) => ++state.count }
})
const [role, options] = [process.argv[2], JSON.parse(process.argv[3]!)]

if (role === "replica") {
  await counter.start(options)
  console.log("ready")
} else {
  const client = counter.connect(options)
  const [results, events] = [[] as Array<number>, [] as Array<number>]
  let isRunning = true
  void once(process.stdin.resume(), "end").then(() => (isRunning = false))
  const feed = client.changes()
  const load = async () => {
    while (isRunning)
      if (results.push(await client.commands.add(null, { timeoutMs: 60_000 })) % 20 === 0)
        console.log("progress")
  }
  let last = Number.POSITIVE_INFINITY
  const loaded = Promise.all(Array.from({ length: 16 }, load)).then(async () => {
    last = results.length + 1
    results.push(await client.commands.add(null, { timeoutMs: 60_000 }))
  })
  for await (const event of feed) if ("result" in event && events.push(event.result) === last) break
  await loaded
  // This feed is still waiting when the client closes.
  const waiting = client.changes({ after: 0 })
  await waiting.next()
  await client.close()
  console.log(JSON.stringify({ results: results.sort((a, b) => a - b), events }))
}
