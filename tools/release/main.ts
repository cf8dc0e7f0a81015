/** `npm run tool -- release`: does all that comes before `npm publish`. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join, relative } from "node:path"
import { parseArgs } from "node:util"
import manifest from "../../package.json" with { type: "json" }
import { FreshInstall, MANAGERS } from "./quickstart.ts"
import { pack, publish } from "./registry.ts"
import { ROOT, sh } from "./shell.ts"

const HELP = `npm run tool -- release [options]

Checks the repository, and packs its three packages into tmp/release. Then it publishes them to a
registry on this machine, and follows the first pages of the guide in empty folders: with Node 22
and 24, and with npm, pnpm and yarn. That takes ten minutes, and needs Linux with curl and iproute2.

It publishes nothing elsewhere, and prints the command that does. Run .ci/run before.

Options
  --only NAME   one machine, such as 22-pnpm
  --help        this text
`
const { values } = parseArgs({
  options: { only: { type: "string" }, help: { type: "boolean", short: "h", default: false } }
})

const MACHINES = ([22, 24] as const)
  .flatMap((node) => MANAGERS.map((manager) => ({ node, manager, name: `${node}-${manager}` })))
  .filter(({ name }) => name === (values.only ?? name))

const print = (text: string): void => void process.stdout.write(`${text}\n`)

const release = async (folder: string): Promise<void> => {
  const { version } = manifest
  if (MACHINES.length === 0) throw new Error(`there is no machine ${values.only}: see --help`)
  const here = { cwd: ROOT, env: process.env }
  const commit = (await sh("git describe --always --dirty", here)).trim()
  print(`Checking and packing ${version}, of commit ${commit}`)
  await sh("npm run check && npx vitest run test/repository && rm -rf tmp/release", here)
  const archives = await pack(join(ROOT, "tmp/release"))
  const { url: registry, stop } = await publish(archives, folder)

  print("\n| Node | manager | seconds to a tested service | to a protocol |\n|---|---|---|---|")
  for (const { node, manager, name } of MACHINES) {
    const newcomer = new FreshInstall({ node, manager, registry, home: join(folder, name) })
    const seconds = [await newcomer.service(), await newcomer.protocol()]
    await newcomer.examples()
    print(`| ${[node, manager, ...seconds].join(" | ")} |`)
  }
  stop()
  const files = archives.map((archive) => `./${relative(ROOT, archive)}`)
  print(`\nThis publishes them:\n\n  for it in ${files.join(" ")}; do npm publish $it; done`)
}

if (values.help) process.stdout.write(HELP)
else {
  const folder = mkdtempSync(join(tmpdir(), "quorate-release-"))
  process.once("SIGINT", () => process.exit(130))
  try {
    await release(folder)
    rmSync(folder, { recursive: true })
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\nThe projects are in ${folder}\n`)
    process.exit(1)
  }
}
