/** A local npm registry that hosts Quorate's packages and proxies all others. */
import { spawn } from "node:child_process"
import {
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync
} from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { findFreePorts } from "../lib/freePorts.ts"
import { rewriteLinks } from "./links.ts"
import { ROOT, sh } from "./shell.ts"

const repoShell = { cwd: ROOT, env: process.env }

/** Packs the four packages, and returns the paths of their archives. */
export const pack = async (folder: string): Promise<ReadonlyArray<string>> => {
  mkdirSync(folder, { recursive: true })
  await sh(
    `npm pack --workspaces --include-workspace-root --pack-destination '${folder}'`,
    repoShell
  )
  const archives = readdirSync(folder).map((name) => join(folder, name))
  for (const archive of archives) await rewritePages(archive)
  return archives
}

/** Repacks an archive with links that work outside the repository. */
const rewritePages = async (archive: string): Promise<void> => {
  const cwd = mkdtempSync(join(tmpdir(), "quorate-pack-"))
  const shell = { ...repoShell, cwd }
  await sh(`tar -xzf '${archive}' --strip-components 1`, shell)
  const { name, version, repository } = JSON.parse(readFileSync(join(cwd, "package.json"), "utf8"))
  const origin = {
    repository: repository?.url.replace(/^git\+|\.git$/g, ""),
    tag: `v${version}`,
    directory: name === "quorate" ? "." : `packages/${name}`
  }
  for (const page of globSync("*.md", { cwd }).map((file) => join(cwd, file)))
    writeFileSync(page, rewriteLinks(readFileSync(page, "utf8"), origin))
  await sh(`npm pack --ignore-scripts --pack-destination '${dirname(archive)}'`, shell)
  rmSync(cwd, { recursive: true })
}

export interface Registry {
  readonly url: string
  stop(): void
}

/** Starts Verdaccio with its files in `folder`, and publishes the archives there. */
export const publish = async (
  archives: ReadonlyArray<string>,
  folder: string
): Promise<Registry> => {
  const [port] = await findFreePorts(1)
  const address = `127.0.0.1:${port}`
  const config = {
    storage: join(folder, "storage"),
    listen: address,
    uplinks: {
      npm: { url: (await sh("npm config get registry", repoShell)).trim(), maxage: "1h" }
    },
    packages: {
      "*quorate*": { access: "$all", publish: "$all" },
      "**": { access: "$all", proxy: "npm" }
    },
    web: { enable: false },
    log: { type: "stdout", level: "fatal" }
  }
  const file = join(folder, "verdaccio.yaml")
  writeFileSync(file, JSON.stringify(config))
  const program = join(import.meta.dirname, "node_modules/.bin/verdaccio")
  const server = spawn(process.execPath, ["--no-warnings", program, "--config", file], {
    stdio: "inherit"
  })
  const stop = (): void => void server.kill()
  process.once("exit", stop)
  const url = `http://${address}/`
  while (!(await fetch(`${url}-/ping`).then(Boolean, () => false))) {
    if (server.exitCode !== null)
      throw new Error(
        `failed to start Verdaccio (exit code ${server.exitCode}): see its output above`
      )
    await sleep(100)
  }
  for (const archive of archives)
    await sh(
      `npm publish '${archive}' --registry ${url} --//${address}/:_authToken=none`,
      repoShell
    )
  return { url, stop }
}
