/** `npm run nemesis -- --service`: a replicated service sells seats while its instances fail. */
import { mkdtemp, rm } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Prng } from "../../../src/base/prng.ts"
import { findFreeAddresses } from "../../lib/freePorts.ts"
import { Machines } from "../../lib/machines.ts"
import { BankGroup } from "./bankGroup.ts"
import { HOUR_MS, SERVICE_FAULTS } from "./faults.ts"

export interface ServiceOptions {
  readonly seconds: number
  readonly clients: number
  readonly megabytes: number
  readonly seed: number
  readonly fault: string | undefined
}
const MACHINES = 3

const listFaults = ({ machines }: BankGroup): ReadonlyArray<string> =>
  Object.keys(SERVICE_FAULTS).filter((name) => machines.canCut || !name.startsWith("cut off"))

/** The group learns the time when it begins. One clock of three is wrong, and leads perhaps. */
const bootstrap = async (group: BankGroup, { megabytes }: ServiceOptions): Promise<void> => {
  const first = group.replicas[0]!
  first.setClock(HOUR_MS)
  await Promise.all(group.replicas.map((instance) => instance.start()))
  await group.load(megabytes)
  await group.calm()
  first.setClock(0)
  await first.kill()
  await first.start()
  await group.calm()
}

/** Hits one instance after the other, and counts how often each fault did. */
const injectFaults = async (
  group: BankGroup,
  { seconds, seed, fault }: ServiceOptions,
  count: Record<string, number>
): Promise<void> => {
  const random = new Prng(seed)
  const untilMs = performance.now() + seconds * 1_000
  let left: ReadonlyArray<string> = []
  while (performance.now() < untilMs && group.wrong === undefined) {
    if (left.length === 0) left = random.shuffled(fault ? [fault] : listFaults(group))
    const name = left[0]!
    left = left.slice(1)
    const instance = random.pick(group.replicas)
    group.fault = `instance ${instance.settings.id} ${name}`
    const others = group.replicas.filter((other) => other !== instance)
    await SERVICE_FAULTS[name]!({ group, instance, others, random })
    await group.calm()
    await group.audit()
    count[name] = (count[name] ?? 0) + 1
  }
}

/** Returns true if nothing went wrong. */
export const runServiceNemesis = async (options: ServiceOptions): Promise<boolean> => {
  const folder = await mkdtemp(join(tmpdir(), "quorate-nemesis-"))
  const machines = await Machines.open(MACHINES)
  const probes = machines.canCut
    ? machines.addresses.map(() => "127.0.0.1:9464")
    : await findFreeAddresses(MACHINES)
  const group = new BankGroup(machines, folder, probes)
  try {
    const clients = Array.from({ length: options.clients }, (_, i) =>
      group.client(i + 1, new Prng(options.seed + i + 1))
    )
    const watching = group.watch()
    const count: Record<string, number> = {}
    const haunting = bootstrap(group, options)
      .then(() => injectFaults(group, options, count))
      .catch(({ message }) => group.found(message))
    // A fault may wait for ever for what went wrong.
    await Promise.race([haunting, group.failed.promise])
    group.isOver = true
    await Promise.all([...clients, watching])
    const { seen, longest, wrong } = group
    const outcomes = Map.groupBy(seen.values(), ({ outcome }) => outcome)
    const [refused, unknown] = [outcomes.get("refused"), outcomes.get("unknown")]
    const faults = Object.entries(count).map(([name, times]) => `${name} ${times}`)
    process.stdout.write(`${seen.size} operations, ${refused?.length ?? 0} refused, \
${unknown?.length ?? 0} with an unknown outcome
faults: ${faults.join(", ")}
nobody could write for at most ${longest.ms} ms: ${longest.during}
${wrong ?? "each operation took effect once"}
`)
    return wrong === undefined
  } finally {
    group.isOver = true
    await Promise.all(group.replicas.map((instance) => instance.kill()))
    machines.close()
    await rm(folder, { recursive: true, force: true })
  }
}
