/** Describes how the nemesis starts, loads and checks each Byzantine fault-tolerant protocol. */
import { readFileSync } from "node:fs"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import { type GroupConfig, StateMachine } from "quorate"
import { type Operation, operation } from "quorate/testing"
import { HetPaxos } from "../../../apps/hetpaxos/protocol.ts"
import { ATTACKS } from "../../../apps/pbft/cli/attacks.ts"
import { Pbft } from "../../../apps/pbft/protocol.ts"
import { Log } from "../../../gen/hetpaxos/v1/log_pb.ts"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import type { Prng } from "../../../src/base/prng.ts"
import { WRITE } from "../core/clients.ts"
import { findMapAnomaly, pickKey } from "../core/keys.ts"
import { makeSourceCommand, resolveRepoPath } from "../core/process.ts"
import { findLogAnomaly } from "./logHistory.ts"

/** A protocol under test. `Client` is the service through which its clients call the group. */
export interface Protocol<Client = any> {
  /** Returns the group to run. The nemesis replaces its addresses and adds keys. */
  readonly group: (nodes: number | undefined) => GroupConfig
  /** Returns the command that starts a node. The node is Byzantine if `attack` is given. */
  readonly command: (groupFile: string, attack?: string) => ReadonlyArray<string>
  readonly attacks: ReadonlyArray<string>
  readonly client: Layer.Layer<Client, unknown, any>
  /** Returns a node's leader and applied index, if the protocol has a status call. */
  readonly status?: (id: number) => Effect.Effect<Status, unknown, Client>
  /** Creates the workload of one run. */
  readonly workload: () => Workload<Client>
  /** Describes the first anomaly in a history, or returns `undefined` if the history is correct. */
  readonly findAnomaly: (history: ReadonlyArray<Operation>) => string | undefined
}

export interface Status {
  readonly primary: number
  readonly applied: number
}

export interface Workload<Client> {
  /** Performs one operation. `value` is unique within the run. */
  readonly next: (random: Prng, value: string) => Effect.Effect<unknown, unknown, Client>
  /** Reads back earlier writes after the last fault, to detect lost writes. */
  readonly readBack: Effect.Effect<unknown, unknown, Client>
}

const HETPAXOS_ATTACKER = "test/nemesis/byzantine/hetpaxosAttacker.ts"
const CALL = { timeout: 10_000 }
const READ_BACK = { concurrency: 16, discard: true }
/** Reads go to the newest entries, because the log application retains only its tail. */
const RECENT_ENTRIES = 200

const makeUniformGroup = (count: number): GroupConfig => ({
  group: "nemesis",
  faults: "byzantine",
  durable: true,
  nodes: Array.from({ length: count }, (_, i) => ({ id: i + 1, address: "" }))
})

export const PBFT: Protocol<Pbft> = {
  group: (nodes = 4) => makeUniformGroup(nodes),
  command: (groupFile, attack) => {
    const subcommand = attack === undefined ? ["serve"] : ["attack", "--strategy", attack]
    return makeSourceCommand(
      "apps/pbft/cli/main.ts",
      ...subcommand,
      "--app",
      "store",
      "--group",
      groupFile
    )
  },
  attacks: Object.keys(ATTACKS),
  client: Pbft.layer,
  status: (id) => Pbft.use((pbft) => pbft.status(id, {}, CALL)),
  workload: () => {
    const store = StateMachine.client(Store, Pbft, CALL)
    const keys = new Set<string>()
    const get = (key: string) => {
      const result = store.get({ key })
      return operation(
        "get",
        { key },
        Effect.map(result, ({ value }) => value ?? null)
      )
    }
    const put = (key: string, value: string) =>
      operation(WRITE, { key, value }, Effect.asVoid(store.put({ key, value })))
    return {
      next: (random, value) => {
        const key = pickKey(random, keys)
        return random.chance(250) ? get(key) : put(key, value)
      },
      readBack: Effect.suspend(() => Effect.forEach(keys, get, READ_BACK))
    }
  },
  findAnomaly: findMapAnomaly
}

export const HETPAXOS: Protocol<HetPaxos> = {
  group: (nodes) =>
    nodes === undefined
      ? JSON.parse(readFileSync(resolveRepoPath("apps/hetpaxos/payments.json"), "utf8"))
      : makeUniformGroup(nodes),
  command: (groupFile, attack) =>
    attack === undefined
      ? makeSourceCommand("apps/hetpaxos/main.ts", "serve", "--group", groupFile)
      : makeSourceCommand(HETPAXOS_ATTACKER, "--strategy", attack, "--group", groupFile),
  attacks: ["silent", "equivocate", "delay", "flood"],
  client: HetPaxos.layer,
  workload: () => {
    const log = StateMachine.client(Log, HetPaxos, CALL)
    let length = 0
    const append = (text: string) => {
      const appended = Effect.map(log.append({ text }), ({ position }) => {
        length = Math.max(length, position)
        return position
      })
      return operation(WRITE, text, appended)
    }
    const readAt = (position: number) => {
      const result = log.get({ position })
      return operation(
        "get",
        position,
        Effect.map(result, ({ text }) => text)
      )
    }
    const recent = () =>
      Array.from({ length: Math.min(length, RECENT_ENTRIES) }, (_, i) => length - i)
    return {
      next: (random, value) =>
        length > 0 && random.chance(250) ? readAt(random.pick(recent())) : append(value),
      readBack: Effect.suspend(() => Effect.forEach(recent(), readAt, READ_BACK))
    }
  },
  findAnomaly: (history) =>
    findLogAnomaly({
      appends: history.filter(({ name }) => name === WRITE),
      reads: history.filter(({ name }) => name !== WRITE)
    })
}
