import { DatabaseSync } from "node:sqlite"
import { Effect, Layer } from "effect"
import { Ledger, Sanctions, Unavailable } from "./services.ts"

export const layerSanctions = (url: string) =>
  Layer.succeed(Sanctions, {
    isClear: (payee) =>
      Effect.tryPromise({
        try: async (signal) => {
          const response = await fetch(`${url}?${new URLSearchParams({ payee })}`, { signal })
          if (!response.ok) throw new Error(`screening failed with status ${response.status}`)
          return (await response.json()) === true
        },
        catch: (cause) => new Unavailable({ cause })
      })
  })

export const layerLedger = (path: string) =>
  Layer.effect(
    Ledger,
    Effect.gen(function* () {
      const db = new DatabaseSync(path)
      yield* Effect.addFinalizer(() => Effect.sync(() => db.close()))
      db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
        CREATE TABLE IF NOT EXISTS payments (key TEXT PRIMARY KEY, payee TEXT, cents INTEGER)`)
      const insert = db.prepare("INSERT INTO payments VALUES (?, ?, ?) ON CONFLICT DO NOTHING")
      return Ledger.of({
        book: (key, { payee, cents }) =>
          Effect.try({
            try: () => insert.run(key, payee, cents),
            catch: (cause) => new Unavailable({ cause })
          })
      })
    })
  )
