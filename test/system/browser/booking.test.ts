/** Tests the web page of examples/booking in a real browser while its replica is killed. */
import { afterAll, expect, it } from "vitest"
import { closeBrowser, openUrl } from "../../support/browser.ts"
import { eventually } from "../../support/eventually.ts"
import { BookingCluster } from "../../support/processes/bookingCluster.ts"

afterAll(closeBrowser)

it("the booking page shows live updates from other replicas, even after a restart", async () => {
  const cluster = await BookingCluster.make()
  await cluster.startAll()
  const [ann, bob] = await Promise.all([1, 2].map((id) => openUrl(cluster.url(id))))
  await ann!.getByRole("button", { name: "A1" }).click()
  const isSold = (page: typeof ann, seat: string) => () =>
    page!.getByRole("button", { name: seat }).isDisabled()
  await eventually(isSold(bob, "A1"))
  expect(await ann!.locator("#said").textContent()).toBe("A1 is yours")

  await cluster.kill(1)
  await bob!.locator("#user").fill("bob")
  await bob!.getByRole("button", { name: "A2" }).click()
  await eventually(isSold(bob, "A2"))
  await cluster.start(1)
  // The page must reconnect without a reload.
  await eventually(isSold(ann, "A2"))
  const seat = ann!.getByRole("button", { name: "A2" })
  expect(await seat.getAttribute("title")).toBe("bob")
})
