#!/usr/bin/env node
// Implements `npm create quorate`. This file is plain JavaScript without dependencies, so that it
// starts quickly and runs even on a Node.js version that is too old for Quorate.
import { spawnSync } from "node:child_process"
import {
  cpSync,
  existsSync,
  readdirSync,
  readFileSync,
  renameSync,
  statSync,
  writeFileSync
} from "node:fs"
import { basename, dirname, join, relative, resolve, sep } from "node:path"
import { createInterface } from "node:readline"
import { fileURLToPath } from "node:url"
import { parseArgs } from "node:util"

const HELP = `Usage: npm create quorate [protocol|service] [DIRECTORY] -- [options]

Create a project in a new directory, install its dependencies and run its tests.
Prompts for any argument that you omit.

Templates:
  protocol   A multiparty protocol with a deterministic simulation test (default)
  service    A Connect service that is replicated with Multi-Paxos or PBFT

Options:
  --no-install     Write the files without installing dependencies or running tests
  --archives DIR   Install Quorate from the \`npm pack\` archives in DIR (default: the npm registry)
  -h, --help       Show this help

Examples:
  npm create quorate protocol my-protocol
  npm create quorate service my-service -- --no-install
`

const fail = (text, code = 1) => {
  process.stderr.write(`${text}\n`)
  process.exit(code)
}

const parseCommandLine = () => {
  const options = {
    "no-install": { type: "boolean" },
    archives: { type: "string" },
    help: { type: "boolean", short: "h" }
  }
  try {
    return parseArgs({ options, allowPositionals: true })
  } catch (error) {
    return fail(`${error.message}\n\n${HELP}`, 2)
  }
}

/** Returns the project's template and directory, prompting for whichever is missing. */
const promptForProject = async ([kind, folder]) => {
  const terminal = createInterface({ input: process.stdin, output: process.stdout })
  const lines = terminal[Symbol.asyncIterator]()
  const ask = async (question, defaultAnswer) => {
    terminal.setPrompt(`${question} [${defaultAnswer}] `)
    terminal.prompt()
    const { value, done } = await lines.next()
    return done
      ? fail(
          "\nfailed to read an answer from standard input: " +
            `pass the answers as arguments\n\n${HELP}`,
          2
        )
      : value.trim() || defaultAnswer
  }
  kind ??= await ask("Template (protocol or service):", "protocol")
  if (kind !== "protocol" && kind !== "service")
    fail(`unknown template "${kind}": expected protocol or service`, 2)
  folder ??= await ask("Project directory:", `my-${kind}`)
  terminal.close()
  return { kind, folder }
}

const isEmpty = (folder) =>
  !existsSync(folder) ||
  (statSync(folder).isDirectory() && readdirSync(folder).every((name) => name === ".git"))

/** The package manager that runs this program. */
const MANAGER = /^(pnpm|yarn)\//.exec(process.env.npm_config_user_agent ?? "")?.[1] ?? "npm"

/** Returns the path of `file` in `folder` or in its nearest ancestor that contains the file. */
const findUp = (file, folder) => {
  const path = resolve(folder, file)
  if (existsSync(path)) return path
  const parent = dirname(resolve(folder))
  return parent === resolve(folder) ? undefined : findUp(file, parent)
}

/** Allows the install scripts that provide `node` and `buf`. Each package manager differs. */
const allowInstallScripts = (project, folder) => {
  const programs = ["node", "@bufbuild/buf"].filter((name) => name in project.devDependencies)
  const allowed = Object.fromEntries(programs.map((name) => [name, true]))
  if (MANAGER === "npm") project.allowScripts = allowed
  if (MANAGER === "pnpm") {
    const setting = `allowBuilds: ${JSON.stringify(allowed)}\n`
    // A second workspace file would separate the project from the workspace that contains it.
    const workspace = findUp("pnpm-workspace.yaml", folder)
    if (workspace === undefined) writeFileSync(join(folder, "pnpm-workspace.yaml"), setting)
    else console.log(`The project requires this in ${workspace}:\n${setting}`)
  }
  if (MANAGER === "yarn") {
    project.dependenciesMeta = Object.fromEntries(programs.map((name) => [name, { built: true }]))
    // buf reads Quorate's .proto files in node_modules.
    writeFileSync(join(folder, ".yarnrc.yml"), "nodeLinker: node-modules\n")
    writeFileSync(join(folder, "yarn.lock"), "")
  }
}

/**
 * Returns the version of the Node.js that runs npm, and will therefore run the project's scripts.
 * Under `npm run tool -- create`, this program runs in the clone's own, newer Node.js instead.
 */
const getUserNodeVersion = () => {
  const path = MANAGER === "npm" ? process.env.npm_node_execpath : undefined
  const output = path && spawnSync(path, ["--version"], { encoding: "utf8" }).stdout
  return /^v(\d+\.\d+\.\d+)/.exec(output ?? "")?.[1] ?? process.versions.node
}

const writeProject = (kind, folder, archives) => {
  cpSync(fileURLToPath(new URL(`dist/${kind}`, import.meta.url)), folder, { recursive: true })
  // npm omits `.gitignore` from published packages, so the template uses a different name.
  renameSync(join(folder, "gitignore"), join(folder, ".gitignore"))
  const manifest = join(folder, "package.json")
  const name = basename(resolve(folder))
    .toLowerCase()
    .replace(/[^a-z0-9-]+/g, "-")
  const project = { name, ...JSON.parse(readFileSync(manifest, "utf8")) }

  const needed = project.engines.node.replace(">=", "")
  const node = getUserNodeVersion()
  if (node.localeCompare(needed, "en", { numeric: true }) >= 0) delete project.devDependencies.node
  else
    console.log(
      `Quorate requires Node.js ${needed} or later (found ${node}), ` +
        "so the project installs its own copy.\nYou can ignore npm's EBADENGINE warning."
    )

  for (const list of archives === undefined ? [] : [project.dependencies, project.devDependencies])
    for (const name of Object.keys(list).filter((name) => name.includes("quorate"))) {
      const file = `${name}-${list[name]}.tgz`
      cpSync(join(archives, file), join(folder, "archives", file))
      list[name] = `file:archives/${file}`
    }
  allowInstallScripts(project, folder)
  writeFileSync(manifest, `${JSON.stringify(project, undefined, 2)}\n`)
}

/** Points the group file's `$schema` at the package, which a workspace may install elsewhere. */
const linkSchema = (folder) => {
  const file = join(folder, "group.json")
  if (!existsSync(file)) return
  const schema = "node_modules/quorate/gen/group.schema.json"
  const installed = findUp(schema, folder)
  const path = installed === undefined ? schema : relative(folder, installed).replaceAll(sep, "/")
  const text = readFileSync(file, "utf8")
  writeFileSync(
    file,
    text.replace(/"\$schema": ".*"/, () => `"$schema": "${path}"`)
  )
}

const runScript = (script, folder) => {
  console.log(`\n${MANAGER} ${script}`)
  const options = { cwd: folder, stdio: "inherit", shell: process.platform === "win32" }
  if (spawnSync(MANAGER, [script], options).status !== 0)
    fail(`\n"${MANAGER} ${script}" failed: fix the error above, then run it again in ${folder}`)
}

const { values, positionals } = parseCommandLine()
if (values.help) process.stdout.write(HELP)
else {
  if (positionals.length > 2) fail(HELP, 2)
  const { kind, folder } = await promptForProject(positionals)
  if (!isEmpty(folder)) fail(`${folder} is not an empty directory: choose a new or empty directory`)
  writeProject(kind, folder, values.archives)
  linkSchema(folder)
  const nextScripts = values["no-install"] ? ["install", "test", "start"] : ["start"]
  if (!values["no-install"]) {
    runScript("install", folder)
    linkSchema(folder)
    runScript("test", folder)
  }
  const commands = nextScripts.map((script) => `  ${MANAGER} ${script}\n`).join("")
  console.log(
    `\nCreated a ${kind} project in ${folder}. See its README.md for details. ` +
      `Next steps:\n\n  cd ${folder}\n${commands}`
  )
}
