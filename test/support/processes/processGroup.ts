/**
 * The third of three ways to start a test group: one operating-system process per node.
 *
 * Use it only for behavior that needs a real process, such as command-line flags, signals, exit
 * codes and recovery after SIGKILL, because it is by far the slowest way. A fixture for a program
 * extends the class and overrides `getCommand`. See "Start a group in a test" in
 * docs/project/testing.md.
 *
 * @example
 * const group = await ProcessGroup.make({ ...BYZANTINE, program: SERVER })
 * await group.startAll()
 * await group.kill(3)
 * const { stdout } = await group.runProgram(CLIENT).ended
 */
import { rmSync } from "node:fs"
import { join } from "node:path"
import { pathToFileURL } from "node:url"
import type { Limits } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import type { GroupConfig } from "../../../src/group/Group.ts"
import { ROOT } from "../../repository/sources.ts"
import { GroupFiles, type GroupOptions } from "../groupFiles.ts"
import { type Program, runSource, type SourceOptions } from "./program.ts"

export const SERVER = "apps/reliable-broadcast/server.ts"
export const CLIENT = "apps/reliable-broadcast/client.ts"
/** The entry point of `quorate-kv`. */
export const KV = "apps/paxos/kv/cli/main.ts"

export interface ProcessGroupOptions extends GroupOptions {
  /** The source file that each node runs, relative to the repository. Defaults to `SERVER`. */
  readonly program?: string
  /** Overrides the limits of the nodes. */
  readonly limits?: Partial<Limits>
}

/** The arguments and environment of one node's process. */
export interface NodeCommand extends SourceOptions {
  readonly args: ReadonlyArray<string>
}

export class ProcessGroup extends GroupFiles {
  /** Limit overrides for the nodes that start from now on. */
  limits: Partial<Limits> | undefined
  /** The latest process that `start` started for each node, which may have exited. */
  protected readonly programs = new Map<NodeId, Program>()
  private source = SERVER

  /** Writes the group's files without starting any node. */
  static make(options: ProcessGroupOptions = {}): Promise<ProcessGroup> {
    return new ProcessGroup().create(options)
  }

  protected override create({
    program = SERVER,
    limits,
    ...options
  }: ProcessGroupOptions): Promise<this> {
    this.source = program
    this.limits = limits
    return super.create(options)
  }

  /** Returns a node's command. By default, it runs in the group's directory and passes the ID. */
  protected getCommand(id: NodeId, flags: ReadonlyArray<string>): NodeCommand {
    return { args: [`${id}`, ...flags], cwd: this.folder }
  }

  /** Returns the flags that identify a node to our CLIs. `--group` overrides the group file. */
  protected getNodeFlags(id: NodeId, flags: ReadonlyArray<string>): ReadonlyArray<string> {
    const group = flags.includes("--group") ? [] : ["--group", this.groupFile]
    return [...group, "--id", `${id}`, "--data-dir", this.dataDir(id), ...flags]
  }

  /** Waits until a node is ready, and returns the line of output that says so. */
  protected waitUntilReady(program: Program): Promise<string> {
    return waitForListening(program)
  }

  /** Spawns a node's process without waiting for it, for example to check why it exits. */
  run(id: NodeId, ...flags: ReadonlyArray<string>): Program {
    const { args, env, ...options } = this.getCommand(id, flags)
    const limits = this.limits && { NODE_OPTIONS: toLimitsOption(this.limits) }
    return runSource(this.source, args, { ...options, env: { ...env, ...limits } })
  }

  /** Starts a node, waits until it is ready, and returns its startup line. */
  start(id: NodeId, ...flags: ReadonlyArray<string>): Promise<string> {
    const program = this.run(id, ...flags)
    this.programs.set(id, program)
    return this.waitUntilReady(program)
  }

  async startAll(...flags: ReadonlyArray<string>): Promise<void> {
    await Promise.all(this.ids.map((id) => this.start(id, ...flags)))
  }

  program(id: NodeId): Program {
    return this.programs.get(id)!
  }

  /** Kills nodes with SIGKILL, and waits until they have exited. */
  async kill(...ids: ReadonlyArray<NodeId>): Promise<void> {
    await Promise.all(ids.map((id) => this.program(id).stop("SIGKILL")))
  }

  killAll(): Promise<void> {
    return this.kill(...this.programs.keys())
  }

  /**
   * Replaces the group file with that of the next epoch, which the nodes of our CLIs watch.
   * @returns the pattern of the line that a member logs once it runs that epoch
   */
  changeMembers(removed: ReadonlyArray<NodeId>, ...added: GroupConfig["nodes"]): RegExp {
    const { epoch = 1, nodes } = this.config
    const staying = nodes.filter(({ id }) => !removed.includes(id))
    this.update({ epoch: epoch + 1, nodes: [...staying, ...added] })
    return new RegExp(`membership changed: epoch ${epoch + 1} is active`)
  }

  /** Deletes the data directory of a node that is not running. */
  loseDisk(id: NodeId): void {
    rmSync(this.dataDir(id), { recursive: true })
  }

  /** Runs any program of the repository, such as a client, in the group's directory. */
  runProgram(file: string, ...args: ReadonlyArray<string>): Program {
    return runSource(file, args, { cwd: this.folder })
  }

  protected override stopNodes(): Promise<void> {
    return this.killAll()
  }
}

const waitForListening = async (program: Program): Promise<string> =>
  (await program.prints(/node \d+: group .*$/m))[0]

/** Waits until all servers are listening, so that a slow start cannot make a call time out. */
export const waitUntilListening = (servers: ReadonlyArray<Program>): Promise<unknown> =>
  Promise.all(servers.map(waitForListening))

/** Returns a Node.js option that overrides `LIMITS` before the program starts. */
const toLimitsOption = (limits: Partial<Limits>): string => {
  const module = pathToFileURL(join(ROOT, "src/base/limits.ts"))
  const change = `Object.assign(LIMITS, ${JSON.stringify(limits)})`
  const text = `import { LIMITS } from "${module}"; ${change}`
  return `--import=data:text/javascript,${encodeURIComponent(text)}`
}
