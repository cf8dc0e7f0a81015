/** Tests examples/browser with the commands in its README, and its page in Chromium. */
import { Effect, Exit, Scope } from "effect"
import type { Page } from "playwright-core"
import { afterAll, expect, it, onTestFinished } from "vitest"
import { serveSite } from "../../../examples/browser/site.ts"
import { readSource } from "../../repository/sources.ts"
import { closeBrowser, openUrl } from "../../support/browser.ts"
import { eventually } from "../../support/eventually.ts"
import { readScripts } from "../../support/processes/exampleTerminal.ts"
import { execute, findFreePorts, Program } from "../../support/processes/program.ts"

afterAll(closeBrowser)

const DOCUMENTED_PORT = 8100

/** Returns the first of `count` consecutive free ports. */
const findPortRange = async (count: number): Promise<number> => {
  const ports = await findFreePorts(count)
  return ports.every((port, i) => port === ports[0]! + i) ? ports[0]! : findPortRange(count)
}

const startDemo = async () => {
  const port = await findPortRange(7)
  // Bash replaces itself with a script's last command, so signals reach the demo.
  const demo = new Program("bash", ["-c", readScripts("examples/browser")[0]!], {
    env: { PORT: `${port}` }
  })
  const [, origin] = await demo.prints(/^Open (.*)\n/m)
  const nodes = [1, 2, 3].map((id) => `http://127.0.0.1:${port + id}`)
  return { demo, port, origin: origin!, nodes }
}

const expectTexts = (page: Page, selector: string, texts: ReadonlyArray<unknown>) =>
  eventually(async () => expect(await page.locator(selector).allTextContents()).toEqual(texts))

const sign = async (page: Page, text: string): Promise<void> => {
  await page.fill("input", text)
  await page.click("button")
}

it("the curl commands in the README of examples/browser print what it shows", async () => {
  const { port } = await startDemo()
  const readme = readSource("examples/browser/README.md").text.replace(
    /\b810\d\b/g,
    (documented) => `${Number(documented) - DOCUMENTED_PORT + port}`
  )
  const calls = [...readme.matchAll(/^\$ (curl .*)\n(.*)$/gm)]
  expect(calls).toHaveLength(5)
  for (const [, command, shown] of calls) {
    const printed = await execute("sh", ["-c", command!])
    expect(printed.replace(/"details":.*\}$/, "...}")).toBe(shown)
  }
})

it("the page signs, streams the entries of other users, and shows error codes", async () => {
  const { demo, origin, nodes } = await startDemo()
  const [ann, bob] = [await openUrl(origin), await openUrl(origin)]
  await bob.selectOption("#node", nodes[2]!)
  await bob.selectOption("#token", "bob-token")
  await expectTexts(ann, "#status", [`Watching ${nodes[0]}`])
  await expectTexts(bob, "#status", [`Watching ${nodes[2]}`])
  const laterRequests: Array<string> = []
  ann.on("request", (request) => laterRequests.push(request.url()))

  await sign(bob, "<b>hello</b>")
  for (const page of [ann, bob]) await expectTexts(page, "li", ["bob: <b>hello</b>"])
  // The entry arrived on the stream that was already open.
  expect(laterRequests).toEqual([])

  await sign(ann, "")
  await expectTexts(ann, "#error", [expect.stringMatching(/^\[invalid_argument\] text: /)])
  await sign(ann, "hi")
  await expectTexts(ann, "#error", [""])
  await expectTexts(bob, "li", ["bob: <b>hello</b>", "ann: hi"])

  await bob.selectOption("#token", "eve-token")
  await sign(bob, "forged")
  for (const selector of ["#error", "#status"])
    await expectTexts(bob, selector, ["[unauthenticated] missing or invalid token"])

  // An open stream must not prevent the shutdown.
  const { code, stderr } = await demo.stop("SIGTERM")
  expect(stderr).not.toMatch(/error/i)
  expect(code).toBe(0)
})

it("the same page on another origin can neither read nor write", async () => {
  const { origin, nodes } = await startDemo()
  const scope = Scope.makeUnsafe()
  onTestFinished(() => Effect.runPromise(Scope.close(scope, Exit.void)))
  const site = serveSite(await findPortRange(1), nodes)
  const foreign = await openUrl(await Effect.runPromise(Scope.provide(site, scope)))
  const messages: Array<string> = []
  foreign.on("console", (message) => messages.push(message.text()))

  await expectTexts(foreign, "#status", ["[unknown] Failed to fetch"])
  await sign(foreign, "foreign")
  await expectTexts(foreign, "#error", ["[unknown] Failed to fetch"])
  await eventually(() => expect(messages.join("\n")).toMatch(/Sign.*blocked by CORS policy/))

  const page = await openUrl(origin)
  await expectTexts(page, "#status", [`Watching ${nodes[0]}`])
  await sign(page, "allowed")
  await expectTexts(page, "li", ["ann: allowed"])
})
