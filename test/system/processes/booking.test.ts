/** Runs examples/booking under load while replicas crash, restart, join and leave. */
import { assert, it } from "vitest"
import { parseCodeBlocks } from "../../docs/pages.ts"
import { readSource } from "../../repository/sources.ts"
import { eventually } from "../../support/eventually.ts"
import { BookingCluster } from "../../support/processes/bookingCluster.ts"
import {
  execute,
  findFreePorts,
  getProgramArgs,
  makeTempDir,
  Program
} from "../../support/processes/program.ts"

const SIZE = 3
const CLIENTS = 8
const KILLS = 4

it("the booking service never resells or loses a seat under crashes and disk loss", async () => {
  const cluster = await BookingCluster.make()
  await cluster.startAll()
  const sold = new Map<string, { readonly user: string; readonly number: number }>()
  let isOver = false
  const client = async (user: string): Promise<void> => {
    for (let n = 0; !isOver; n++) {
      // All clients compete for the same seats.
      const seat = `${n}`
      const booking = await cluster.book(1 + (n % SIZE), seat, user)
      if (booking === undefined || booking === "taken") continue
      assert.isUndefined(sold.get(seat), `${seat} is sold twice`)
      sold.set(seat, { user, number: booking.number })
    }
  }
  const clients = Array.from({ length: CLIENTS }, (_, i) => client("x".repeat(i + 1)))
  for (let turn = 0; turn < KILLS; turn++) {
    const before = sold.size
    await cluster.kill(1 + (turn % SIZE))
    // The remaining replicas must keep selling seats.
    await eventually(() => sold.size > before)
    if (turn % 2 === 1) cluster.loseDisk(1 + (turn % SIZE))
    await cluster.start(1 + (turn % SIZE))
  }
  isOver = true
  await Promise.all(clients)

  await eventually(async () => {
    const [first, ...others] = await Promise.all(cluster.ids.map((id) => cluster.owners(id)))
    for (const other of others) assert.deepEqual(other, first)
    for (const [seat, { user }] of sold) assert.strictEqual(first![seat], user, `seat ${seat}`)
  }, 100)
  const numbers = [...sold.values()].map(({ number }) => number)
  assert.strictEqual(new Set(numbers).size, numbers.length)
})

it("the deployment guide scales a cluster from 3 to 5 to 3 replicas under load", async () => {
  const [make, start, begin, join, remove] = parseCodeBlocks(
    readSource("docs/services/deploying-a-cluster.md").text
  ).flatMap(({ language, code }) => (language === "sh" && /secret/.test(code) ? [code] : []))
  const ports = await findFreePorts(10)
  const run = (file: string) => [process.execPath, ...getProgramArgs(file)].join(" ")
  // Run every replica locally. The address 127.1 is loopback, but is not recognized as such.
  const localize = (commands: string): string =>
    commands
      .replace(/10\.0\.0\.(\d):7100/g, (_, i) => `127.1:${ports[i - 1]}`)
      .replace("node server.ts", run("examples/booking/server.ts"))
      .replace("npx quorate-replicated", run("packages/quorate-replicated/src/cli/main.ts"))
      // Without `exec`, the shell would receive the signals that are meant for the replica.
      .replace(/^QUORATE_NODES=/m, "exec env QUORATE_NODES=")
  const cwd = makeTempDir()
  await execute("sh", ["-c", make!], { cwd })
  const startAt = (commands: string, self: number): Program => {
    const env = { PORT: `${ports[4 + self]}` }
    const script = localize(commands).replace(/ID=\d/, `ID=${self}`)
    return new Program("sh", ["-c", script], { cwd, env })
  }
  const three = [1, 2, 3].map((self) => startAt(start!, self))
  await execute("sh", ["-c", localize(begin!)], { cwd })
  await Promise.all(three.map((instance) => instance.started))

  let [sold, isOver] = [0, false]
  const book = async (self: number, seat: string): Promise<number> => {
    const url = `http://127.0.0.1:${ports[4 + self]}/book?seat=${seat}&user=ann`
    const answer = await fetch(url, { method: "POST" })
    assert.strictEqual(answer.status, 200)
    sold++
    return ((await answer.json()) as { readonly number: number }).number
  }
  const clients = [1, 2, 3].map(async (self) => {
    for (let n = 0; !isOver; n++) await book(self, `${self}-${n}`)
  })
  const waitForProgress = async (): Promise<void> => {
    const before = sold
    await eventually(() => sold > before + 10)
  }
  const more = [4, 5].map((self) => startAt(join!, self))
  await Promise.all(more.map((instance) => instance.started))
  await waitForProgress()
  await execute("sh", ["-c", localize(remove!)], { cwd })
  await Promise.all(more.map((instance) => instance.stop("SIGTERM")))
  await waitForProgress()
  isOver = true
  await Promise.all(clients)
  // With three members again, two replicas form a quorum.
  await three[0]!.stop("SIGKILL")
  // The booking number equals the count only if no booking was lost or duplicated.
  assert.strictEqual(await book(2, "last"), sold)
})
