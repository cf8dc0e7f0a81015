/**
 * A node that books payments in SQLite, as in the approval tutorial. Its arguments are its ID, its
 * metrics port, the version of its .proto file and its release. With a further argument `blocked`,
 * every booking waits for SIGUSR2. A payment to "poison" crashes the process.
 */
import { once } from "node:events"
import { DatabaseSync } from "node:sqlite"
import { Effect, Layer } from "effect"
import { Metrics, NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import {
  makePayments,
  type Payment,
  type PaymentService,
  type Release,
  type Version
} from "../protocols/payments.ts"

export const runPaymentNode = (services: Record<Version, PaymentService>): void => {
  const [id, port, version, release, mode] = process.argv.slice(2)
  const db = new DatabaseSync(`ledger-${id}.db`, { timeout: 60_000 })
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF;
    CREATE TABLE IF NOT EXISTS payments (key TEXT PRIMARY KEY, payee TEXT, cents INTEGER)`)
  const insert = db.prepare("INSERT INTO payments VALUES (?, ?, ?) ON CONFLICT DO NOTHING")
  const unblocked = mode === "blocked" ? once(process, "SIGUSR2") : Promise.resolve([])
  const book = Effect.fnUntraced(function* (key: string, { payee, cents, memo = "" }: Payment) {
    yield* Effect.promise(() => unblocked)
    if (payee === "poison") void Promise.reject(new Error("invalid recipient"))
    // As with a remote database, bookings that start with the poison are in flight at the crash.
    yield* Effect.promise(() => new Promise(setImmediate))
    insert.run(key, payee + memo, cents)
  })
  Replica.layer(makePayments(services[version as Version], release as Release, book)).pipe(
    Layer.provide(NodeGroup.layerMember("group.json", Number(id), { dataDir: `data-${id}` })),
    Layer.provide(Metrics.layerPrometheus({ listen: Number(port) })),
    Layer.launch,
    runMain
  )
}
