/** A replica of serviceScale.ts. It starts on its parent's first message. */
import { once } from "node:events"
import { replicated, Table } from "quorate-replicated"

const WARMUP_MS = 5_000
const MEASURED_MS = 5_000
/** The number of rows that one command inserts while the table grows. */
const BATCH_ROWS = 500

const rows = replicated({
  name: "rows",
  state: () => ({ rows: new Table<{ text: string; at: Date }>() }),
  commands: {
    /** Writes `count` rows. The key and the value of a row take about 100 bytes. */
    put: ({ rows }, { from, count }: { from: number; count: number }) => {
      for (let i = from; i < from + count; i++)
        rows.set(`${1e9 + i}`, { text: `${Math.random()}`.padEnd(64, "."), at: new Date() })
    }
  }
})

process.on("disconnect", () => process.exit())
process.send!("loaded")
const [options] = await once(process, "message")
const node = await rows.start(options)
const put = (from: number, count: number) =>
  node.commands.put({ from, count }, { timeoutMs: 60_000 })
const measure = async (inFlight: number, ms: number): Promise<number> => {
  const startMs = performance.now()
  let done = 0
  const work = async (): Promise<void> => {
    for (; performance.now() < startMs + ms; done++)
      await put(Math.floor(Math.random() * node.state.rows.size), 1)
  }
  await Promise.all(Array.from({ length: inFlight }, work))
  return Math.round((1_000 * done) / (performance.now() - startMs))
}
process.on("message", async (size: number | "memory") => {
  if (size === "memory") return process.send!(Math.round(process.memoryUsage.rss() / 2 ** 20))
  for (let from = node.state.rows.size; from < size; from += BATCH_ROWS)
    await put(from, Math.min(BATCH_ROWS, size - from))
  await measure(64, WARMUP_MS)
  return process.send!([await measure(1, MEASURED_MS), await measure(64, MEASURED_MS)])
})
process.send!("started")
