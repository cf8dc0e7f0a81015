/** Tests the interactive explorer, in which users choose the message order, in a real browser. */
import { afterAll, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { Bracha } from "../../../apps/reliable-broadcast/bracha.ts"
import { closeBrowser, openUrl } from "../../support/browser.ts"
import { runSource } from "../../support/processes/program.ts"

afterAll(closeBrowser)

it("the explorer delivers messages one at a time, and can step back", async () => {
  const program = runSource("apps/reliable-broadcast/explore.ts", [])
  const [url] = await program.prints(/http:\S+/)
  const page = await openUrl(url)
  const node = (id: number) => page.getByRole("region", { name: `node ${id}` })
  const steps = page.getByRole("navigation").getByRole("link")

  await node(2).getByRole("link", { name: 'client broadcast {text: "a"}' }).click()
  expect(await steps.allTextContents()).toEqual([expect.stringContaining('broadcast {text: "a"}')])
  while ((await page.locator("[autofocus]").count()) > 0) {
    const before = page.url()
    await page.locator("[autofocus]:focus").press("Enter")
    await page.waitForURL(({ href }) => href !== before)
  }
  for (const id of [1, 2, 3]) expect(await node(id).textContent()).toContain("replied to call 1")

  const end = page.url()
  await steps.first().click()
  expect(await steps.count()).toBe(1)
  expect(await node(2).textContent()).toContain('Votes for call 1echo {text: "a"}2')
  await page.goBack()
  expect(page.url()).toBe(end)
})

it.live("the explorer finds a counterexample, and reports a URL that cannot be replayed", () =>
  Effect.gen(function* () {
    const url = yield* ModelChecker.explore(
      Bracha,
      { nodes: 3, calls: { broadcast: [{ text: "a" }] }, crashes: 1 },
      (group) =>
        group.replies("broadcast").length === 0
          ? { holds: true }
          : { holds: false, reason: "<b>an answer</b>" }
    )
    yield* Effect.promise(async () => {
      const page = await openUrl(url)
      await page.getByRole("link", { name: "Find a counterexample" }).click()
      expect(await page.locator("#failure").textContent()).toBe("<b>an answer</b>")
      const steps = page.getByRole("navigation").getByRole("link")
      const count = await steps.count()
      expect(count).toBeGreaterThan(3)

      await page.goto(`${page.url().slice(0, -1)}x`)
      expect(await steps.count()).toBe(count - 1)
      expect(await page.locator("header").textContent()).toContain("cannot be replayed")
    })
  })
)
