/** Runs the documentation's recipes as written. One file holds them, so that it installs once. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { beforeAll, describe, expect, it } from "vitest"
import { ROOT } from "../../../../../test/repository/sources.ts"
import { eventually } from "../../../../../test/support/eventually.ts"
import { findFreePorts, makeTempDir } from "../../../../../test/support/processes/program.ts"
import * as source from "../../../src/index.ts"
import {
  book,
  checkResponses,
  checkShutdowns,
  type Server,
  startServers
} from "./bookingServers.ts"
import { createProject, installPackages } from "./project.ts"

beforeAll(installPackages)

describe("the framework recipes", () => {
  it.each(["fastify", "express", "hono"])("%s serves bookings and drains", async (recipe) => {
    const project = createProject("seats", recipe)
    await project.typeCheck()
    const servers = await startServers(project, Array(3).fill("node server.ts"))
    await checkResponses(servers)
    await checkShutdowns(servers)
  })

  it("nest compiles in both module formats, serves bookings and drains", async () => {
    const project = createProject("seats", "nest")
    for (const type of ["module", "commonjs"]) {
      project.write("package.json", JSON.stringify({ private: true, type }))
      await project.typeCheck({
        experimentalDecorators: true,
        emitDecoratorMetadata: true,
        isolatedModules: true,
        declaration: true,
        noEmit: type === "module"
      })
    }
    const servers = await startServers(project, Array(3).fill("node main.js"))
    await checkResponses(servers)
    // Nest ends the process by raising the signal again.
    await checkShutdowns(servers, [{ signal: "SIGTERM" }, { signal: "SIGTERM" }])
  })
})

describe("the Effect recipe", () => {
  it.each([3, 4])("books a seat, and cancels a start, with Effect %i", async (major) => {
    const project = createProject("seats", "effect")
    // The workspace has Effect 3, and the repository has Effect 4.
    if (major === 4)
      await project.run(`mkdir node_modules && ln -s '${ROOT}node_modules/effect' $_`)
    const nodes = (await findFreePorts(3)).map((port) => `127.0.0.1:${port}`)
    const catchDefect = major === 3 ? "catchAllDefect" : "catchDefect"
    project.write(
      "failures.ts",
      `import { Effect } from "effect"
      import manifest from "effect/package.json" with { type: "json" }
      import { seats } from "./seats.ts"
      import { acquire, call } from "./wrapper.ts"
      const options = { nodes: "${nodes}", id: 1, dataDir: "alone" }
      const waiting = Effect.scoped(acquire((signal) => seats.start({ ...options, signal })))
      const started = await Effect.runPromise(Effect.timeoutOption(waiting, 200))
      const failing = Effect.${catchDefect}(call(() => Promise.reject("defect")), Effect.succeed)
      console.log(manifest.version[0], started._tag, await Effect.runPromise(failing))`
    )
    await project.typeCheck()
    // Each process exits only if its replica has stopped.
    expect(await project.run("node main.ts")).toBe("ann booked A1\nA1 is taken\n")
    expect(await project.run("node failures.ts")).toBe(`${major} None defect\n`)
  })
})

describe("the Next.js recipe", () => {
  const createApp = () => {
    const project = createProject("seats", "next")
    // These are the parts of a new Next.js project that the recipe does not show.
    project.write("package.json", JSON.stringify({ private: true }))
    project.write("tsconfig.json", JSON.stringify({ compilerOptions: NEXT_COMPILER_OPTIONS }))
    project.write(
      "app/layout.tsx",
      "export default (props: React.PropsWithChildren) => <html><body {...props} /></html>"
    )
    project.write("app/copies/route.ts", COPIES_ROUTE)
    return project
  }
  /** Compares a rejection with the copy of its class that a separate route bundle contains. */
  const COPIES_ROUTE = `
    import { getReplica } from "../../replica"
    import { SeatTaken } from "../../seats"
    export async function POST() {
      const { commands } = await getReplica()
      const error = await commands.book({ seat: "A1", user: "" }).catch((it) => it)
      const isCopy = error.constructor !== SeatTaken
      return Response.json({ isCopy, isInstance: error instanceof SeatTaken })
    }`
  const compareCopies = async ({ url }: Server) =>
    (await fetch(`${url}/copies`, { method: "POST" })).json()
  const NEXT_COMPILER_OPTIONS = { strict: true, skipLibCheck: true, moduleResolution: "bundler" }
  const getPage = async ({ url }: Server) => (await fetch(url)).text()

  it("builds without starting a replica, serves bookings and drains", async () => {
    const project = createApp()
    await project.run("next build")
    expect(existsSync(join(project.cwd, "data-1"))).toBe(false)
    const [custom, standard] = ["node server.mjs", "next start --hostname 127.0.0.1"]
    const servers = await startServers(project, [custom, standard, custom])
    await checkResponses(servers)
    for (const server of servers) expect(await getPage(server)).toContain("Taken: A1")
    for (const server of servers)
      expect(await compareCopies(server)).toEqual({ isCopy: true, isInstance: true })
    await checkShutdowns(servers, [{ code: 0 }, { code: 143 }])
  })

  it("keeps the state and applies edits across hot reloads", async () => {
    const project = createApp()
    const server = (await startServers(project, ["next dev --hostname 127.0.0.1"]))[0]!
    await checkResponses([server])
    expect(await getPage(server)).toContain("Taken: A1")
    const editAndExpect = async (path: string, from: string, to: string, body: object) => {
      project.write(path, project.read(path).replace(from, to))
      const rebook = () => book(server, { seat: "A1", user: "bob" })
      await eventually(async () => expect(await rebook()).toMatchObject({ status: 409, body }), 500)
    }
    await editAndExpect("app/bookings/route.ts", "{ code:", "{ edit: 1, code:", { edit: 1 })
    await editAndExpect("seats.ts", "is taken", "is sold", { message: "A1 is sold" })
    expect(await book(server, { seat: "A2", user: "bob" })).toMatchObject({ status: 201 })
    expect(await getPage(server)).toContain("Taken: A1, A2")
    expect(await compareCopies(server)).toMatchObject({ isInstance: true })
    expect(server.program.stdout + server.program.stderr).not.toMatch(/locked|EADDRINUSE/)
  })
})

describe("the recipes for bundlers and runtimes", () => {
  const SET_SECRET = `export QUORATE_SECRET=a-long-and-unguessable-secret
    export QUORATE_CLIENT_KEY=$(quorate-replicated client-key)`

  /** Adds cluster.js, which books a seat at two of three replicas and at a remote client. */
  const createCommonJs = async (...recipes: ReadonlyArray<string>) => {
    const project = createProject("commonjs", ...recipes)
    project.write("package.json", JSON.stringify({ private: true }))
    const nodes = (await findFreePorts(3)).map((port) => `127.0.0.1:${port}`)
    project.write(
      "cluster.js",
      `const { seats } = require("./seats.js")
      exports.bookEverywhere = async (toInput = (order) => order) => {
        const nodes = ${JSON.stringify(nodes)}
        const folder = process.getBuiltinModule("node:fs").mkdtempSync("cluster-")
        const start = (id) => seats.start({ nodes, id, dataDir: folder + "/" + id })
        const replicas = await Promise.all([1, 2, 3].map(start))
        const client = seats.connect({ nodes })
        try {
          for (const [i, node] of [replicas[0], replicas[1], client].entries())
            await node.commands.book(toInput({ seat: "A" + i, user: "ann" }))
          return await replicas[0].read(({ owners }) => Object.keys(owners).join())
        } finally {
          await client.close()
          await Promise.all(replicas.map((node) => node.stop()))
        }
      }`
    )
    project.write("three.js", 'require("./cluster.js").bookEverywhere().then(console.log)')
    return project
  }

  it("require and import load one copy", async () => {
    const project = await createCommonJs()
    expect(await project.run("node main.js A1")).toBe("1 booked\n")
    project.write(
      "both.mjs",
      `import assert from "node:assert"
      import { createRequire } from "node:module"
      import * as imported from "quorate-replicated"
      import { checkReplicated } from "quorate-replicated/testing"
      import { bookEverywhere } from "./cluster.js"
      const required = createRequire(import.meta.url)("quorate-replicated")
      for (const name in required) assert.equal(imported[name], required[name], name)
      console.log(await bookEverywhere())
      console.log(Object.keys(required).sort().join())`
    )
    const exported = Object.keys(source)
    expect(await project.run("node both.mjs")).toContain(`A0,A1,A2\n${exported.sort()}\n`)
  })

  it("the declarations compile without skipLibCheck, for import and require", async () => {
    const project = createProject()
    const text = `import { replicated, Table } from "quorate-replicated"
      export { checkReplicated } from "quorate-replicated/testing"
      export const jobs = replicated({
        name: "jobs",
        state: () => ({ jobs: new Table<{ tags: string[] }>() }),
        commands: { count: (state) => state.jobs.size }
      })
      export const getState = async () => (await jobs.start({ dataDir: "data" })).state`
    for (const path of ["imports.mts", "requires.cts"]) project.write(path, text)
    // The single expected error shows that the types have not degraded to `any`.
    project.write("wrong.cts", `${text}\ngetState().then((state) => state.missing)`)
    const strict = { skipLibCheck: false, declaration: true }
    const errors = (await project.typeCheck(strict).catch(String)).match(/error TS.*/g)
    expect(errors).toEqual([expect.stringContaining("Property 'missing' does not exist")])
  })

  it("Jest runs replicas and simulations, with values from outside its sandbox", async () => {
    const project = await createCommonJs("jest")
    project.write(
      "sandbox.test.js",
      `const { replicated } = require("quorate-replicated")
      const { checkReplicated } = require("quorate-replicated/testing")
      jest.setTimeout(120_000)
      test("three replicas", async () =>
        expect(await require("./cluster.js").bookEverywhere(structuredClone)).toBe("A0,A1,A2"))
      const make = (put) => replicated({ name: "a", state: () => ({}), commands: { put } })
      test("a simulation", () => {
        const value = () => structuredClone({ at: new Date(), bytes: Buffer.from("a") })
        const service = make((state) => (state.value = value()))
        return checkReplicated(service, { put: () => 1 }, { runs: 1 })
      })
      test("an endless command", () =>
        expect(checkReplicated(make(() => { for (;;); }), { put: () => 1 })).rejects.toThrow("CPU"))
      test("a system error", () => {
        // This address is reserved for documentation, so no machine can listen on it.
        const options = { listen: "192.0.2.1:7100", dataDir: "data" }
        const starting = make(() => {}).start(options)
        return expect(starting).rejects.toThrow("machine that has this address")
      })`
    )
    expect(await project.run(`${SET_SECRET}\nnpx jest --runInBand`)).toMatch(
      /Tests: +6 passed, 6 total/
    )
  })

  it("esbuild bundles run without node_modules, in both module formats", async () => {
    const project = await createCommonJs("esbuild")
    expect(await project.run("bash -e build.sh")).toContain("1 booked\n")
    const output = await project.run(`
      elsewhere='${makeTempDir()}'
      esbuild three.js --bundle --minify --platform=node --outfile=$elsewhere/three.cjs
      esbuild three.js --bundle --minify --platform=node --format=esm --outfile=$elsewhere/three.mjs
      ${SET_SECRET}
      cd $elsewhere
      for bundle in three.cjs three.mjs; do node $bundle; done`)
    expect(output.match(/^A0,A1,A2$/gm)).toHaveLength(2)
  })

  it("Bun runs a service, and rejects a secret with the true reason", async () => {
    const project = await createCommonJs("runtimes")
    expect(await project.run("bash -e run.sh")).toBe("1 booked\n")
    expect(await project.run("bun three.js")).toContain("A0,A1,A2\n")
    const reason = "Bun does not implement TLS pre-shared keys"
    await expect(project.run(`${SET_SECRET}\nbun three.js`)).rejects.toThrow(reason)
  })

  it("a replica and a client refuse to run on Deno, with the true reason", async () => {
    const project = await createCommonJs()
    const client = 'require("./seats.js").seats.connect({ nodes: ["127.0.0.1:1"] })'
    project.write("client.js", `${client}.commands.book({ seat: "A1", user: "ann" })`)
    for (const program of ["main.js A1", "three.js", "client.js"]) {
      const run = project.run(`deno run --allow-all --unstable-detect-cjs ${program}`)
      await expect(run).rejects.toThrow("Deno can crash on an HTTP/2 GOAWAY frame")
    }
  })
})
