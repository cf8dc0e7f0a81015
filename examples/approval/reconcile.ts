/** Books the payments that two other ledgers agree on. Usage: node reconcile.ts OWN OTHER... */
import { DatabaseSync } from "node:sqlite"

const [own, ...others] = process.argv.slice(2).map((it) => new DatabaseSync(it, { timeout: 5_000 }))
// A Byzantine company could list a row twice.
const query = "SELECT key, payee, cents FROM payments"
const rows = others.flatMap((db) => [
  ...new Set(
    db
      .prepare(query)
      .all()
      .map((it) => JSON.stringify(it))
  )
])
const insert = own!.prepare(
  "INSERT INTO payments VALUES (:key, :payee, :cents) ON CONFLICT DO NOTHING"
)
for (const [row, copies] of Map.groupBy(rows, (it) => it))
  if (copies.length >= 2 && insert.run(JSON.parse(row)).changes > 0) console.log(`booked ${row}`)
