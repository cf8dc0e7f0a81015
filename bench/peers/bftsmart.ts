/**
 * Benchmarks BFT-SMaRt with the same workload as apps/pbft. BFT-SMaRt's clients sign nothing and
 * its replicas sign one message per batch, whereas Quorate signs all of these messages.
 *
 * @source Bessani, Sousa, Alchieri, State machine replication for the masses with BFT-SMaRt, DSN
 * 2014
 */
import { type ChildProcess, execFileSync } from "node:child_process"
import { appendFileSync, cpSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { findFreeAddresses } from "../../apps/benchmark/host/freePorts.ts"
import { makeBaselineBench, resolveDir } from "./baselineBench.ts"

const { BFT_SMART = "" } = process.env
const MISSING_HINT =
  "missing BFT_SMART: set it to a directory that contains lib and " +
  "config from bft-smart/library at commit 681cec8"

/** Waits for the "ready" line, skipping BFT-SMaRt's own startup output. */
const waitUntilReady = async ({ stdout }: ChildProcess): Promise<void> => {
  for await (const line of createInterface(stdout!)) if (line === "ready") return
}

export const bftsmart = makeBaselineBench({
  description: "BFT-SMaRt puts with in-memory logs (requires BFT_SMART)",
  name: "bftsmart",
  nodes: 4,
  warmupSeconds: 40,
  closedLoop: true,
  build: (name, folder) => {
    if (BFT_SMART === "") throw new Error(MISSING_HINT)
    cpSync(join(BFT_SMART, "config"), join(folder, "config"), { recursive: true })
    writeFileSync(join(folder, "silent.xml"), '<configuration><root level="OFF"/></configuration>')
    const options = [
      // With a 1 GiB heap, replicas run out of memory on 16 KiB values.
      "-Xmx4g",
      "-Djava.security.properties=config/java.security",
      "-Dlogback.configurationFile=silent.xml"
    ]
    const libraries = join(BFT_SMART, "lib", "*")
    const program = join(resolveDir(name), "Store.java")
    execFileSync("javac", ["-cp", libraries, "-d", folder, program], { stdio: "inherit" })
    return ["java", ...options, "-cp", `${folder}:${libraries}`, "Store"]
  },
  serve: async ({ addresses, start, program, directory, settings: { timeoutMs } }) => {
    // Each replica needs a second port for connections from other replicas.
    const peerAddresses = await findFreeAddresses(addresses.length)
    const hosts = addresses.map((address, id) => {
      const [host, port] = address.split(":")
      return `${id} ${host} ${port} ${peerAddresses[id]!.split(":")[1]}\n`
    })
    writeFileSync(join(directory, "config", "hosts.config"), hosts.join(""))
    // Appending overrides the defaults, because the last assignment to a property wins.
    const group = [
      `system.servers.num = ${hosts.length}`,
      `system.servers.f = ${Math.floor((hosts.length - 1) / 3)}`,
      `system.initial.view = ${hosts.map((_, id) => id).join()}`,
      ...(timeoutMs === undefined ? [] : [`system.totalordermulticast.timeout = ${timeoutMs}`])
    ]
    appendFileSync(join(directory, "config", "system.config"), `\n${group.join("\n")}\n`)
    const replicas = hosts.map((_, id) => start(...program, `${id}`))
    await Promise.all(replicas.map(waitUntilReady))
    return replicas
  }
})
