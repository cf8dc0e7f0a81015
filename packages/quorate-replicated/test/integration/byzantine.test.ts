/** `quorate/replicated` in Byzantine mode, mostly with four replicas of which one may be faulty. */
import { generateKeyPairSync, sign, verify } from "node:crypto"
import { mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { Schema } from "effect"
import { type GroupConfig, Table } from "quorate"
import { assert, it, onTestFinished, vi } from "vitest"
import { runKeygen, runQuorate } from "../../../../test/support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import {
  command,
  OutcomeUnknownError,
  RejectedError,
  replicated,
  type StartOptions
} from "../../src/index.ts"
import { awaitStatus } from "../support/fakeConsensus.ts"

const Note = Schema.toStandardSchemaV1(
  Schema.Struct({ text: Schema.String.check(Schema.isMaxLength(5)) })
)
const serviceWith = (isFree: (owner: string | undefined) => boolean) =>
  replicated({
    name: "seats",
    state: () => ({
      began: Date.now(),
      owners: {} as Record<string, string>,
      tickets: [] as Array<string>,
      notes: new Table<string>()
    }),
    commands: {
      note: command(Note, (state, { text }) => void state.notes.set(text, text)),
      book: (state, { seat, user }: { seat: string; user: string }) => {
        if (!isFree(state.owners[seat])) throw new RejectedError("taken")
        state.owners[seat] = user
        // Every replica executes this code, and must compute the same time and random number.
        // biome-ignore lint/nursery/noJsRestrictedProperties: tests Math.random in a command
        const { random } = Math
        const ticket = `${new Date().toISOString()} ${random()}`
        state.tickets.push(ticket)
        return ticket
      }
    },
    gauges: ({ tickets }) => ({ seats_sold: tickets.length })
  })
const seats = serviceWith((owner) => owner === undefined)
/** A Byzantine version of the service, which resells seats that are already sold. */
const cheat = serviceWith(() => true)

/** Generates the keys for a group, and returns a function that starts a replica. */
const makeGroup = async (config: Partial<GroupConfig> = {}, size = 4) => {
  const folder = makeTempDir()
  const keys = join(folder, "keys")
  const nodes = (await findFreePorts(size)).map((port, i) => ({
    id: i + 1,
    address: `127.0.0.1:${port}`
  }))
  const keyless = join(folder, "group.json")
  const group: GroupConfig = {
    group: "seats",
    faults: "byzantine",
    durable: true,
    ...config,
    nodes
  }
  writeFileSync(keyless, JSON.stringify(group))
  assert.deepInclude(runKeygen(["--from", keyless, "--out", keys]), { code: 0 })
  const file = join(keys, "group.json")
  const start = async <S extends { readonly stop: () => Promise<void> }>(
    id: number,
    service: { readonly start: (options: StartOptions) => Promise<S> },
    from = keys,
    metrics?: number
  ) => {
    const key = join(from, `node-${id}.pem`)
    const dataDir = join(folder, `data-${id}`)
    const node = await service.start({ group: file, id, key, dataDir, metrics })
    onTestFinished(() => node.stop())
    return node
  }
  return { folder, keys, file, start }
}

it("sells each seat once even though one replica runs different code", async () => {
  const { file, keys, start } = await makeGroup()
  const [port] = await findFreePorts(1)
  const [ann, bob, eve] = await Promise.all([
    start(1, seats, keys, port),
    start(2, seats),
    start(3, seats),
    start(4, cheat)
  ])

  const ticket = await ann!.book({ seat: "1A", user: "ann" })
  assert.match(ticket, /^20.*Z 0\.\d+$/)
  const refused = await bob!.book({ seat: "1A", user: "bob" }).then(String, (error) => error)
  assert.instanceOf(refused, RejectedError)
  await bob!.book({ seat: "1B", user: "bob" })
  await eventually(async () => {
    const metrics = await fetch(`http://127.0.0.1:${port}/metrics`)
    assert.match(await metrics.text(), /^seats_sold\{.*\} 2$/m)
  })
  // An external client does not trust any single replica.
  const visitor = seats.connect({ group: file })
  onTestFinished(() => visitor.close())
  assert.match(await visitor.book({ seat: "1C", user: "cid" }), /^20/)
  const late = await visitor.book({ seat: "1B", user: "cid" }).then(String, (error) => error)
  assert.instanceOf(late, RejectedError)
  const state = await eve!.read((it) => it)
  assert.deepEqual({ ...state.owners }, { "1A": "ann", "1B": "bob", "1C": "cid" })
  await eventually(() => assert.deepEqual(ann!.state, state))

  // A read may arrive between a command's tentative execution and its decision.
  const texts = Array.from({ length: 20 }, (_, i) => `${i}`)
  await Promise.all(texts.flatMap((text) => [ann!.note({ text }), bob!.read((it) => it)]))
  for (const node of [ann!, bob!, eve!])
    assert.deepEqual(await node.read(({ notes }) => [...notes.entries()].length), 20)
  const long = await ann!.note({ text: "too long" }).then(String, (error) => error)
  assert.instanceOf(long, RejectedError)
  // An idempotency key is shared by replicas and by clients.
  const [order, idempotencyKey] = [{ seat: "1E", user: "ann" }, "request 7"]
  assert.strictEqual(
    await visitor.book(order, { idempotencyKey }),
    await ann!.book(order, { idempotencyKey })
  )
  for (const book of [bob!.book, visitor.book]) {
    assert.strictEqual(
      await awaitStatus(book({ seat: "1D", user: "bob" }, { idempotencyKey })),
      422
    )
    assert.strictEqual(
      await awaitStatus(book({ seat: "1D", user: "bob" }, { idempotencyKey: "" })),
      400
    )
  }
  assert.strictEqual(state.tickets[0], ticket)
})

it("supports inspection, backup and replacing a replica that has lost its disk", async () => {
  const { folder, keys, file, start } = await makeGroup({ security: "encrypted" })
  const events: Array<string> = []
  const [ann, bob] = await Promise.all([
    start(1, { start: (options) => seats.start({ ...options, logger: logTo([], events) }) }),
    start(2, seats),
    start(3, seats),
    start(4, cheat)
  ])
  await ann!.book({ seat: "1A", user: "ann" })
  const { nodes }: GroupConfig = JSON.parse(readFileSync(file, "utf8"))
  const look = (key: string, ...path: ReadonlyArray<string>) =>
    runQuorate(["state", nodes[0]!.address, ...path, "--group", file, "--key", join(keys, key)])
  const own = await look("node-1.pem", "owners")
  assert.include(own, { code: 0, stdout: "key  value\n1A   ann\n" })
  assert.match((await look("node-1.pem")).stdout, / active .*\n.* access denied/)
  assert.match((await look("node-2.pem")).stderr, /requires that replica's key or an operator key/)
  const saved = join(folder, "seats.backup")
  const made = await runQuorate([
    "backup",
    saved,
    "--group",
    file,
    "--key",
    join(keys, "node-1.pem")
  ])
  assert.match(made.stdout, /the state after slot \d+/)
  await bob!.stop()
  const next = join(folder, "next")
  assert.deepInclude(runKeygen(["--from", file, "--replace", "2", "--out", next]), { code: 0 })
  // Each operator replaces the old group file with the new file.
  renameSync(join(next, "group.json"), file)
  const cid = await start(5, seats, next)
  assert.deepEqual({ ...cid.state.owners }, { "1A": "ann" })
  await cid.book({ seat: "1B", user: "cid" })
  const change = /^membership change: added node 5 \S+; removed node 2 /m
  await eventually(() => assert.match(events.join("\n"), change))
  const refused = await ann!.book({ seat: "1B", user: "ann" }).then(String, (error) => error)
  assert.instanceOf(refused, RejectedError)
})

it("rejects commands, inspection and backups from a client whose key is not listed", async () => {
  const { folder, keys, file, start } = await makeGroup({ f: 0 }, 1)
  const node = await start(1, seats)
  await node.book({ seat: "1A", user: "ann" }, LONG_TIMEOUT)
  const key = join(folder, "stranger.pem")
  assert.include(runKeygen(["--key", key]), { code: 0 })
  const stranger = seats.connect({ group: file, key })
  onTestFinished(() => stranger.close())
  const { address } = (JSON.parse(readFileSync(file, "utf8")) as GroupConfig).nodes[0]!
  const flags = ["--group", file, "--key", key]
  const rejections = await Promise.all([
    stranger.book({ seat: "1B", user: "eve" }).catch(String),
    (await runQuorate(["state", address, "owners", ...flags])).stderr,
    (await runQuorate(["state", address, "--follow", ...flags])).stderr,
    (await runQuorate(["backup", join(folder, "seats.backup"), ...flags])).stderr
  ])
  for (const rejection of rejections) assert.match(rejection!, /unauthorized key \w+/)
  assert.deepEqual(await node.read(({ owners }) => ({ ...owners })), { "1A": "ann" })
  // A listed client may run commands, but may not inspect a replica.
  const listed = await runQuorate([
    "state",
    address,
    "--group",
    file,
    "--key",
    join(keys, "client.pem")
  ])
  assert.match(listed.stderr, /requires that replica's key or an operator key/)
})

it("fails a read without a quorum when it times out, or when the replica stops", async () => {
  const { start } = await makeGroup()
  const [node, ...others] = await Promise.all([1, 2, 3, 4].map((self) => start(self, seats)))
  await Promise.all(others.map((other) => other.stop()))
  /** Only the read's own timer is fake, because no other code runs during this function. */
  const readFor = (ms: number) => {
    vi.useFakeTimers({ toFake: ["setTimeout"] })
    const outcome = node!.read(() => "a stale state").catch((error) => error)
    vi.advanceTimersByTime(ms)
    vi.useRealTimers()
    return outcome
  }
  const late = await readFor(10_000)
  assert.instanceOf(late, OutcomeUnknownError)
  assert.match(late.message, /timed out waiting for a quorum/)
  const pending = readFor(9_999)
  await node!.stop()
  assert.match((await pending).message, /has stopped/)
})

it("refuses to start from a corrupt log, and names the command that replaces its key", async () => {
  const { file, folder, start } = await makeGroup()
  const [log, garbage] = [join(folder, "data-1", "wal-0000000001"), "x".repeat(200)]
  mkdirSync(join(folder, "data-1"))
  writeFileSync(log, garbage)
  const why = await start(1, seats).then(String, String)
  assert.include(why, `${log} at byte 0: write-ahead log is corrupt`)
  assert.include(why, `with a new key: npx quorate keygen --from ${file} --replace 1`)
  assert.strictEqual(readFileSync(log, "utf8"), garbage)
})

it("requires an explicit bootstrap when its replicas are on several machines", async () => {
  const { file, folder, start } = await makeGroup()
  const far = readFileSync(file, "utf8").replaceAll("127.0.0.1", "10.0.0.1")
  writeFileSync(file, far)
  const why = await start(1, seats).then(String, String)
  assert.include(why, `${join(folder, "data-1")} is empty`)
  assert.include(why, 'set "bootstrap: true"')
  assert.include(why, `npx quorate keygen --from ${file} --replace 1`)
})

it("switches to the next version once a quorum of operators has finalized it", async () => {
  const { file, folder, start } = await makeGroup()
  const nodes = await Promise.all([1, 2, 3, 4].map((self) => start(self, seats)))
  await nodes[0]!.book({ seat: "1A", user: "ann" })
  const free = replicated({
    name: "seats",
    version: 2,
    previous: seats,
    migrate: ({ owners }) => ({ sold: Object.keys(owners) }),
    state: () => ({ sold: [] as Array<string> }),
    commands: {
      book: ({ sold }, { seat }: { seat: string; user: string }) => `number ${sold.push(seat)}`
    }
  })
  const updated: Array<Awaited<ReturnType<typeof free.start>>> = []
  for (const [i, node] of nodes.entries()) {
    await node.stop()
    updated.push(await start(i + 1, free))
    await updated[i]!.book({ seat: `2${i}`, user: "bob" })
  }
  const group: GroupConfig = JSON.parse(readFileSync(file, "utf8"))
  const [first, ...others] = group.nodes.map(({ address }) => address)
  const vote = (key: string) =>
    runQuorate(["finalize-upgrade", first!, "--group", file, "--key", join(folder, "keys", key)])
  assert.include((await vote("client.pem")).stderr, "requires this replica's own key")
  assert.include((await vote("node-1.pem")).stdout, `have not voted: ${others.join(", ")}`)
  assert.deepEqual(await updated[1]!.finalizeUpgrade(), { version: 1, waitingFor: others.slice(1) })
  assert.deepEqual(await updated[2]!.finalizeUpgrade(), { version: 2, waitingFor: [] })
  assert.strictEqual(await updated[3]!.book({ seat: "3A", user: "eve" }), "number 6")
  await updated[3]!.stop()
  assert.include(await start(4, seats).then(String, String), "upgrade this replica")
})

it("serves two learners that each distrust one of the other's replicas", async () => {
  const bank = { needed: 3, of: [1, 2, 3, 4] }
  const customer = { needed: 3, of: [2, 3, 4, 5] }
  const learners = { bank: { quorum: bank }, customer: { quorum: customer } }
  const agree = [{ learners: ["bank", "customer"], while: { needed: 3, of: [2, 3, 4] } }]
  const { start } = await makeGroup({ learners, agree }, 5)
  const [ann, bob] = await Promise.all([
    start(2, seats),
    start(3, seats),
    start(4, seats),
    start(1, cheat),
    start(5, cheat)
  ])
  await ann!.book({ seat: "1A", user: "ann" })
  const refused = await bob!.book({ seat: "1A", user: "bob" }).then(String, (error) => error)
  assert.instanceOf(refused, RejectedError)
  assert.deepEqual(await bob!.read(({ owners }) => ({ ...owners })), { "1A": "ann" })
})

it("warns when a replica's state diverges, and names the commands involved", async () => {
  const { start } = await makeGroup()
  const serviceAt = (place: string) =>
    replicated({
      name: "places",
      state: () => ({ place: "", notes: 0 }),
      commands: {
        note: (state) => void state.notes++,
        // Simulates nondeterminism, such as an environment variable that differs between machines.
        move: (state) => void (state.place = place)
      }
    })
  const warnings: Array<string> = []
  const hear = ({ message }: Error) => void warnings.push(message)
  process.on("warning", hear)
  onTestFinished(() => void process.off("warning", hear))
  const places = ["here", "here", "here", "elsewhere"]
  const [node] = await Promise.all(places.map((place, i) => start(i + 1, serviceAt(place))))
  await node!.move(null)
  await eventually(async () => {
    await node!.note(null)
    const divergences = warnings.filter((it) =>
      it.startsWith("places: replica state diverged after ")
    )
    // Only the replica that diverged emits a warning.
    assert.lengthOf(divergences, 1)
    assert.match(divergences[0]!, /after move, note: commands must be deterministic/)
  })
})

it("warns of a view change by default, and counts it", async () => {
  const { start, keys } = await makeGroup()
  const [port] = await findFreePorts(1)
  const warnings: Array<string> = []
  const hear = ({ message }: Error) => void warnings.push(message)
  process.on("warning", hear)
  onTestFinished(() => void process.off("warning", hear))
  // A service emits each distinct warning once, and earlier tests may have used `seats`.
  const fresh = serviceWith((owner) => owner === undefined)
  // Node 1, the first primary, never starts.
  const [node] = await Promise.all([start(2, fresh, keys, port), start(3, fresh), start(4, fresh)])
  await node.book({ seat: "1A", user: "ann" })
  await eventually(() =>
    assert.match(warnings.join("\n"), /^seats: view change: leaving view 0 \(primary: node 1\)/m)
  )
  const metrics = await (await fetch(`http://127.0.0.1:${port}/metrics`)).text()
  assert.match(metrics, /^quorate_node_events_total\{.*event="view change",peer="1"\} [1-9]/m)
})

it("rejects a new input field before ordering it, although the version is unchanged", async () => {
  const { start } = await makeGroup()
  const state = () => ({ sent: [] as Array<string> })
  const old = replicated({
    name: "mail",
    state,
    commands: { send: ({ sent }, { to }: { to: string }) => sent.push(to) }
  })
  const next = replicated({
    name: "mail",
    state,
    commands: {
      send: ({ sent }, { to, dryRun }: { to: string; dryRun?: true }) => dryRun ?? sent.push(to)
    }
  })
  const [node] = await Promise.all([start(1, next), start(2, old), start(3, old), start(4, old)])
  const error = await node.send({ to: "ann", dryRun: true }).then(String, (error) => error)
  assert.match(String(error), /unknown field "dryRun" in the input of "send"/)
  assert.strictEqual(await node.send({ to: "bob" }), 1)
})

interface Ticket {
  /** The owner's public key, in PEM format. */
  readonly owner: string
  readonly passed: number
}
interface Pass {
  readonly seat: string
  readonly to: string
  readonly signature: Uint8Array
}
const tickets = replicated({
  name: "tickets",
  state: () => ({ tickets: {} as Record<string, Ticket> }),
  commands: {
    buy: ({ tickets }, { seat, owner }: { seat: string; owner: string }) => {
      tickets[seat] ??= { owner, passed: 0 }
    },
    pass: ({ tickets }, { seat, to, signature }: Pass) => {
      const { owner, passed } = tickets[seat]!
      // Signing the transfer count prevents replay attacks.
      const order = Buffer.from(`pass ${seat}, ${passed}, to ${to}`)
      if (!verify(null, order, owner, signature))
        throw new RejectedError("not signed by its owner", 403)
      tickets[seat] = { owner: to, passed: passed + 1 }
    }
  }
})

it("lets commands verify user signatures, so that a replica cannot forge or replay", async () => {
  const { start } = await makeGroup()
  const nodes = await Promise.all([1, 2, 3, 4].map((self) => start(self, tickets)))
  const user = () => {
    const { publicKey, privateKey } = generateKeyPairSync("ed25519")
    const key = publicKey.export({ type: "spki", format: "pem" }).toString()
    return {
      key,
      sign: (order: string) => new Uint8Array(sign(null, Buffer.from(order), privateKey))
    }
  }
  const [ann, bob] = [user(), user()]
  await nodes[0]!.buy({ seat: "1A", owner: ann.key })
  const order = `pass 1A, 0, to ${bob.key}`
  const pass = (by: typeof ann) =>
    nodes[3]!.pass({ seat: "1A", to: bob.key, signature: by.sign(order) })
  assert.include(await pass(bob).then(String, String), "not signed by its owner")
  await pass(ann)
  assert.include(await pass(ann).then(String, String), "not signed by its owner")
  assert.strictEqual((await nodes[1]!.read((it) => it.tickets["1A"]))?.owner, bob.key)
})
