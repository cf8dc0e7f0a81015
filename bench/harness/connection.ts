/** The coordinator's connection to the agent of one machine. */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { createInterface } from "node:readline"
import type { Bundle } from "./bundle.ts"
import type { AgentMethods } from "./host/agent.ts"
import { type Call, Caller, HEARTBEAT_MS, type Response } from "./host/rpc.ts"

export interface Machine {
  readonly name: string
  /** The host name or IP address at which the other machines reach this one. */
  readonly address: string
  /** Runs the boot script on the machine. */
  readonly command: ReadonlyArray<string>
}

export type MachineInfo = { readonly name: string } & ReturnType<AgentMethods["describe"]>

/** Allows for the upload of a large bundle. */
const BOOT_MS_MAX = 300_000
const SILENCE_MS_MAX = 30_000
const CLOSE_MS_MAX = 20_000
const OUTPUT_CHARS_MAX = 2_000

/** Closes a process's input, and waits for it to exit. Kills it if that takes too long. */
export const closeProcess = async (child: ChildProcess): Promise<void> => {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) return
  const timer = setTimeout(() => child.kill("SIGKILL"), CLOSE_MS_MAX)
  child.stdin!.on("error", () => {}).end()
  await once(child, "exit")
  clearTimeout(timer)
}

export class Connection {
  readonly machine: Machine
  readonly call: Call<AgentMethods>
  /** Resolves once the agent runs. Rejects, as every call does, if the host is lost. */
  readonly info: Promise<MachineInfo>
  private readonly child: ChildProcess

  constructor(machine: Machine, { upload }: Bundle) {
    const [program, ...args] = machine.command
    // A detached process survives Ctrl-C, after which the agent still has to clean up.
    const child = spawn(program!, args, { detached: true })
    const send = (line: string) => child.stdin.writable && child.stdin.write(`${line}\n`)
    let [output, hasBooted] = ["", false]
    // The boot script must receive nothing but the bundle.
    const queued: Array<string> = []
    const caller = new Caller<AgentMethods>((request) =>
      hasBooted ? send(JSON.stringify(request)) : queued.push(JSON.stringify(request))
    )
    const lose = (reason: string): void => {
      const lines = output.split("\n").filter((line) => /^\S/.test(line))
      const cause = lines.find((line) => /^\w*Error\b/.test(line)) ?? lines.slice(-2).join("; ")
      const what = hasBooted ? "lost host" : "failed to start on host"
      caller.fail(`${what} ${machine.name}: ${reason}${cause && ` (${cause.trim()})`}`)
    }
    // Counting ticks, unlike one long timer, does not blame a host if this process was suspended.
    let silentMs = 0
    const heartbeat = setInterval(() => {
      if (hasBooted) send("")
      if ((silentMs += HEARTBEAT_MS) < (hasBooted ? SILENCE_MS_MAX : BOOT_MS_MAX)) return
      lose(`no response for ${silentMs / 1000} s`)
      child.kill("SIGKILL")
    }, HEARTBEAT_MS).unref()
    child.stdout.on("data", () => hasBooted && (silentMs = 0))
    child.stderr.on("data", (text) => (output = (output + text).slice(-OUTPUT_CHARS_MAX)))
    createInterface(child.stdout).on("line", (line) => {
      // Login scripts and the experiment's modules may print other text.
      if (!line.startsWith('{"id":')) return
      const response = parseResponse(line)
      if (response === undefined) return
      caller.receive(response)
      hasBooted = true
      for (const request of queued.splice(0)) send(request)
    })
    child.on("error", ({ message }) => lose(message))
    child.on("close", (code, signal) => {
      clearInterval(heartbeat)
      lose(`${program} exited with ${signal ?? `code ${code}`}`)
    })
    child.stdin.on("error", () => {}).write(upload)
    this.machine = machine
    this.child = child
    this.call = caller.call
    this.info = caller.call("describe").then((it) => ({ name: machine.name, ...it }))
    // If another host fails first, nothing waits for this one.
    this.info.catch(() => {})
  }

  close(): Promise<void> {
    return closeProcess(this.child)
  }
}

/** Returns `undefined` for a line that was cut off, after which the connection closes. */
const parseResponse = (line: string): Response | undefined => {
  try {
    return JSON.parse(line)
  } catch {
    return undefined
  }
}
