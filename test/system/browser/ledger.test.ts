/** Runs examples/browser in Chromium, against four PBFT nodes of which one is Byzantine. */
import { gzipSync } from "node:zlib"
import { it } from "@effect/vitest"
import { Context, Effect, Layer } from "effect"
import { Transport } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { afterAll, expect } from "vitest"
import { findFreeAddresses } from "../../../bench/harness/host/freePorts.ts"
import { BYZANTINE_NODE, startNodes } from "../../../examples/browser/nodes.ts"
import { serveSite } from "../../../examples/browser/site.ts"
import { closeBrowser, openUrl } from "../../support/browser.ts"
import { eventually } from "../../support/eventually.ts"

afterAll(closeBrowser)

/** The limit in docs/reference/limits.md. */
const BUNDLE_BYTES_MAX = 155_000

it.live("the ledger page trusts neither a Byzantine node nor the bridge", () =>
  Effect.gen(function* () {
    const addresses = yield* Effect.promise(() => findFreeAddresses(4))
    const group = yield* startNodes(addresses)
    const services = yield* Layer.build(NodeGroup.layer(group))
    const honest = Context.get(services, Transport)
    let redirect: string | undefined
    const url = yield* serveSite(group, 0).pipe(
      Effect.provideService(Transport, {
        ...honest,
        dial: (address, events) => honest.dial(redirect ?? address, events)
      }),
      Effect.provide(services)
    )
    yield* Effect.promise(async () => {
      const page = await openUrl(url)
      const expectTexts = (selector: string, texts: ReadonlyArray<unknown>) =>
        eventually(async () => expect(await page.locator(selector).allInnerTexts()).toEqual(texts))
      const expectNewestRow = (title: string, correct: string, forged: string) =>
        expectTexts("tbody tr:first-child td", [title, correct, correct, correct, forged, correct])

      await page.click("#transfer")
      await expectNewestRow("Transfer 10 tokens", "90 tokens", "1090 tokens")
      await expectTexts("#balance", ["90 tokens"])
      await page.click("#steal")
      const denial = "account belongs to another client"
      await expectNewestRow("Steal 10 tokens", denial, "1000 tokens")
      await expectTexts(".result", [denial, "90 tokens", "100 tokens", "100 tokens"])
      await expectTexts(".byzantine strong", [`Node ${BYZANTINE_NODE}`])

      // If the page accepted these links, the Byzantine node could supply all four replies.
      redirect = addresses[BYZANTINE_NODE - 1]
      await page.reload()
      const rejected = expect.stringMatching(/^unauthenticated: .*key/)
      await expectTexts("#nodes small", [rejected, rejected, "Authenticated", rejected])
      await expectTexts("tbody td", ["Open checking", "Waiting", ...Array(4).fill("No reply")])

      const script = await (await fetch(`${url}/main.js`)).text()
      expect(script).not.toMatch(/["']node:/)
      expect(gzipSync(script).length).toBeLessThan(BUNDLE_BYTES_MAX)
    })
  })
)
