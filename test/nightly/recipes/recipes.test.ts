/** Runs the documentation's recipes as written. They share this file so that it packs only once. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { beforeAll, describe, expect, it } from "vitest"
import { eventually } from "../../support/eventually.ts"
import {
  book,
  checkResponses,
  checkShutdowns,
  type Server,
  startServers
} from "./bookingServers.ts"
import { createProject, preparePackages } from "./project.ts"

beforeAll(preparePackages)

describe("the framework recipes", () => {
  it.each(["fastify", "express", "hono"])("%s serves bookings and drains", async (recipe) => {
    const project = await createProject("seats", recipe)
    await project.typeCheck()
    const servers = await startServers(project, Array(3).fill("node server.ts"))
    await checkResponses(servers)
    await checkShutdowns(servers)
  })

  it.each(["module", "commonjs"])("nest serves bookings and drains (%s)", async (type) => {
    const project = await createProject("seats", "nest")
    project.write("package.json", JSON.stringify({ private: true, type }))
    await project.typeCheck({
      experimentalDecorators: true,
      emitDecoratorMetadata: true,
      isolatedModules: true,
      declaration: true,
      noEmit: false
    })
    const servers = await startServers(project, Array(3).fill("node main.js"))
    await checkResponses(servers)
    // Nest ends the process by raising the signal again.
    await checkShutdowns(servers, [{ signal: "SIGTERM" }, { signal: "SIGTERM" }])
  })
})

describe("the Next.js recipe", () => {
  const createApp = async () => {
    const project = await createProject("seats", "next")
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
      const error = await (await getReplica()).book({ seat: "A1", user: "" }).catch((it) => it)
      const isCopy = error.constructor !== SeatTaken
      return Response.json({ isCopy, isInstance: error instanceof SeatTaken })
    }`
  const compareCopies = async ({ url }: Server) =>
    (await fetch(`${url}/copies`, { method: "POST" })).json()
  const NEXT_COMPILER_OPTIONS = { strict: true, skipLibCheck: true, moduleResolution: "bundler" }
  const getPage = async ({ url }: Server) => (await fetch(url)).text()

  it("builds without starting a replica, serves bookings and drains", async () => {
    const project = await createApp()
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
    const project = await createApp()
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
