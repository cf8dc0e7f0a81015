/** Tests examples/browser with the commands in its README, and with connect-web in Chromium. */
import { once } from "node:events"
import { writeFileSync } from "node:fs"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { join } from "node:path"
import { Layer } from "effect"
import { Replica } from "quorate/runtime"
import { rolldown } from "rolldown"
import { afterAll, expect, it, onTestFinished } from "vitest"
import { makeApp } from "../../../examples/browser/app.ts"
import { GuestbookNode } from "../../../examples/browser/node.ts"
import { ROOT, readSource } from "../../repository/sources.ts"
import { closeBrowser, openUrl } from "../../support/browser.ts"
import { eventually } from "../../support/eventually.ts"
import { execute, findFreePorts, makeTempDir, Program } from "../../support/processes/program.ts"
import { SocketGroup } from "../../support/sockets/socketGroup.ts"

afterAll(closeBrowser)

const EXAMPLE = join(ROOT, "examples/browser")

it("the commands in the README of examples/browser print what it shows", async () => {
  const documented = ["7901", "7902", "7903", "8081", "8082", "8083"]
  const ports = await findFreePorts(documented.length)
  const withPorts = (text: string) =>
    text.replace(/\b(790|808)[1-3]\b/g, (port) => `${ports[documented.indexOf(port)]}`)
  const readme = readSource("examples/browser/README.md").text
  const cwd = makeTempDir()
  const template = readSource("examples/browser/template.json").text
  writeFileSync(join(cwd, "template.json"), withPorts(template))
  // The commands run in a temporary directory, so that they leave no keys in the repository.
  const toArgs = (command: string) =>
    withPorts(command)
      .split(" ")
      .map((word) => (word.endsWith(".ts") ? join(EXAMPLE, word) : word))
  const [keygen, serve] = Array.from(readme.matchAll(/^ +node (.*)$/gm), ([, args]) => args!)
  await execute(process.execPath, toArgs(keygen!), { cwd })
  const nodes = ["1", "2", "3"].map(
    (id) => new Program(process.execPath, toArgs(serve!.replaceAll("N", id)), { cwd })
  )
  await Promise.all(nodes.map((node) => node.prints(/serving http/)))

  const calls = [...withPorts(readme).matchAll(/^\$ (curl .*)\n(.*)$/gm)]
  expect(calls).toHaveLength(5)
  for (const [, command, shown] of calls) {
    const printed = await execute("sh", ["-c", command!])
    expect(printed.replace(/"details":.*\}$/, "...}")).toBe(shown)
  }
  for (const node of nodes) expect((await node.stop("SIGTERM")).stderr).not.toMatch(/error/i)
})

it("connect-web in Chromium calls the mounted service from an allowed origin only", async () => {
  const bundle = await rolldown({
    input: join(EXAMPLE, "page.ts"),
    platform: "browser",
    resolve: { conditionNames: ["quorate-source", "browser", "import"] }
  })
  const { output } = await bundle.generate({ format: "iife", name: "example" })
  const servePage = async (): Promise<string> => {
    const server = createServer(({ url }, response) => {
      const isScript = url === "/page.js"
      const type = isScript ? "text/javascript" : "text/html"
      response.setHeader("content-type", `${type}; charset=utf-8`)
      response.end(isScript ? output[0].code : '<script src="/page.js"></script>')
    }).listen(0, "127.0.0.1")
    onTestFinished(() => void server.close())
    await once(server, "listening")
    return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  }
  const [allowed, other] = [await servePage(), await servePage()]
  const { app, guestbook } = makeApp(allowed)
  const baseUrl = await app.listen({ host: "127.0.0.1", port: 0 })
  onTestFinished(() => app.close())
  const page = await openUrl(allowed)
  const sign = (token: string, text: string) =>
    page.evaluate(`example.sign(...${JSON.stringify([baseUrl, token, text])}).catch(String)`)

  expect(await sign("ann-token", "early")).toMatch(/\[unavailable\] node is not running/)
  const group = await SocketGroup.make({ keys: true, allowAnonymous: "mounted" })
  const node = Layer.provide(Replica.layer(GuestbookNode), [guestbook.layer, group.member(1)])
  await group.run(1, node)
  for (const id of [2, 3]) await group.run(id, group.node(id, GuestbookNode))

  await sign("ann-token", "hello")
  // Any node's reply completes the call, so the entry may reach node 1 slightly later.
  const list = () => page.evaluate(`example.list(${JSON.stringify(baseUrl)}, "bob-token")`)
  await eventually(async () => expect(await list()).toEqual(["ann: hello"]))
  expect(await sign("eve-token", "hello")).toMatch(/\[unauthenticated\] missing or invalid token/)
  expect(await sign("ann-token", "")).toMatch(/\[invalid_argument\] text: /)
  await page.goto(other)
  expect(await sign("ann-token", "hello")).toMatch(/Failed to fetch/)
})
