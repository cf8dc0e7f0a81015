/** Follows the tutorials as a new user does, with only a registry and an empty directory. */
import assert from "node:assert/strict"
import { cpSync, mkdirSync, readFileSync, symlinkSync } from "node:fs"
import { homedir } from "node:os"
import { delimiter, dirname, join } from "node:path"
import { ROOT, type Shell, sh } from "./shell.ts"

const PROGRAMS = join(import.meta.dirname, "node_modules/.bin")

export const MANAGERS = ["npm", "pnpm", "yarn"] as const

export interface Machine {
  readonly manager: (typeof MANAGERS)[number]
  readonly registry: string
  /** An empty home directory, so that no cache contains an earlier build of the same version. */
  readonly home: string
}

/**
 * The downloads of the user's own npm. Every installation shares them, which is safe because npm
 * finds an archive by its hash.
 */
const DOWNLOADS = join(process.env["npm_config_cache"] ?? join(homedir(), ".npm"), "_cacache")

/** The examples whose code appears in the guides. */
const EXAMPLES = ["bus", "counter", "register", "single-decree", "ben-or", "tendermint"]

/** Returns a tutorial's code blocks in one language. */
const readBlocks = (page: string, language: string): ReadonlyArray<string> => {
  const text = readFileSync(join(ROOT, "docs/tutorials", page), "utf8")
  return Array.from(text.matchAll(/^```(\w+)\n(.*?)\n```$/gms)).flatMap(([, name, code]) =>
    name === language ? [code!] : []
  )
}

export class FreshInstall {
  readonly shell: Shell
  private readonly manager: string

  constructor({ manager, registry, home }: Machine) {
    for (const folder of [join(home, ".npm"), DOWNLOADS]) mkdirSync(folder, { recursive: true })
    symlinkSync(DOWNLOADS, join(home, ".npm/_cacache"))
    const outside = process.env["PATH"]!.split(delimiter).filter((it) => !it.startsWith(ROOT))
    const env = {
      HOME: home,
      PATH: [dirname(process.execPath), PROGRAMS, ...outside].join(delimiter),
      NO_COLOR: "1",
      // The registry redirects to the user's own, which may have a private certificate authority.
      NODE_EXTRA_CA_CERTS: process.env["NODE_EXTRA_CA_CERTS"],
      npm_config_registry: registry,
      npm_config_audit: "false",
      pnpm_config_registry: registry,
      YARN_NPM_REGISTRY_SERVER: registry,
      YARN_UNSAFE_HTTP_WHITELIST: "127.0.0.1",
      // By default, pnpm and Yarn reject packages that were published very recently.
      pnpm_config_minimum_release_age: "0",
      YARN_NPM_MINIMAL_AGE_GATE: "0"
    }
    this.shell = { cwd: home, env }
    this.manager = manager
  }

  /** Follows "Replicate a Connect service". Returns the seconds until the first tests passed. */
  async service(): Promise<number> {
    const [create, start, startPbft] = this.commandsOf("replicated-service.md")
    const seconds = await this.create(create!)
    const [book, retry, expire, read] = readBlocks("replicated-service.md", "console")
    const crash = "$ $(grep --only-matching --max-count 1 'kill -9 .*' start.log)"
    await this.checkSession(start!, 3, [book, retry, expire, crash, read].join("\n"))
    await this.checkSession(startPbft!, 4, book!)
    return seconds
  }

  /**
   * Starts the service's nodes, runs the lines of `session` that start with a prompt, and checks
   * that they print the other lines.
   */
  private async checkSession(start: string, nodes: number, session: string): Promise<void> {
    const commands = session.match(/(?<=^\$ ).*/gm)!
    await this.runInNamespace("my-seats", [
      "rm -f start.log session.log",
      "trap 'cat start.log' EXIT",
      `${start} > start.log 2>&1 &`,
      `until [ "$(grep --count 'serving HTTP' start.log)" = ${nodes} ]; do`,
      "  kill -0 $! && sleep 0.2 || exit 1",
      "done",
      ...commands.map((command) => `${command} >> session.log`)
    ])
    const printed = readFileSync(join(this.shell.cwd, "my-seats/session.log"), "utf8")
    // curl does not end its output with a line break.
    assert.equal(printed.replaceAll("\n", ""), session.replaceAll(/^\$ .*|\n/gm, ""))
  }

  /** Follows "Write your first protocol". Returns the seconds until the first tests passed. */
  async protocol(): Promise<number> {
    const [create, start] = this.commandsOf("first-protocol.md")
    const seconds = await this.create(create!)
    assert.match(await this.runInNamespace("my-protocol", [start!]), /hello\n/)
    return seconds
  }

  /** Generates, compiles and tests the guides' examples in the project from {@link protocol}. */
  async examples(): Promise<void> {
    const cwd = join(this.shell.cwd, "my-protocol")
    for (const name of EXAMPLES) {
      const filter = (path: string): boolean => !/\/(gen|data-\d)$/.test(path)
      cpSync(join(ROOT, "examples", name), join(cwd, name), { recursive: true, filter })
    }
    const commands = `for proto in */proto; do
        cp -r $proto .
        rm -r $proto
        ln -s ../gen $(dirname $proto)/gen
      done
      ${this.manager} test`
    await sh(commands, { ...this.shell, cwd })
  }

  private commandsOf(page: string): ReadonlyArray<string> {
    return readBlocks(page, "sh").map((it) => it.replace(/^npm /gm, `${this.manager} `))
  }

  private async create(commands: string): Promise<number> {
    const startMs = performance.now()
    assert.match(await sh(commands, this.shell), /Tests +\d+ passed/)
    return Math.round((performance.now() - startMs) / 1000)
  }

  /** Runs commands in a new network namespace, because the projects listen on fixed ports. */
  runInNamespace(folder: string, commands: ReadonlyArray<string>): Promise<string> {
    const env = { ...this.shell.env, COMMANDS: ["/sbin/ip link set lo up", ...commands].join("\n") }
    const cwd = join(this.shell.cwd, folder)
    return sh('unshare --map-root-user --net bash -ec "$COMMANDS"', { cwd, env })
  }
}
