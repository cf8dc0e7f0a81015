/** Tests `quorate diagram`, and the trace viewer in a real browser with 10,000 messages. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { Effect } from "effect"
import type { Download, Page } from "playwright-core"
import { Simulation } from "quorate/testing"
import { afterAll, describe, expect, it } from "vitest"
import { serializeRun } from "../../../src/telemetry/recordedRun.ts"
import { Columns, HEADER_HEIGHT } from "../../../src/viewer/columns.ts"
import { layOut } from "../../../src/viewer/layout.ts"
import type { EventIndex } from "../../../src/viewer/records.ts"
import { readRun } from "../../../src/viewer/run.ts"
import { closeBrowser, openFile } from "../../support/browser.ts"
import { runDiagram } from "../../support/cli.ts"
import { makeTempDir } from "../../support/processes/program.ts"
import { BROADCAST_OPTIONS, HastyBroadcast } from "../../support/protocols/buggyBroadcast.ts"
import { makeBroadcastEvents } from "../../support/telemetry/recordedRuns.ts"

afterAll(closeBrowser)

const CALLS = 800
const events = Array.from({ length: CALLS }, (_, i) =>
  makeBroadcastEvents(`019a${i}`.padEnd(44, "b"), 30 * i, i + 1)
).flat()
const run = readRun({ events })
const layout = layOut(run, { hidden: new Set(["control"]) })

const openRun = async (failure?: string): Promise<Page> => {
  const file = join(makeTempDir(), "run.json")
  writeFileSync(file, serializeRun({ title: "many <b>calls</b>", failure, events }))
  const { code, stdout } = runDiagram([file])
  expect([code, stdout]).toEqual([0, `${file.replace("json", "html")}\n`])
  return openFile(file.replace("json", "html"))
}

/** Saves a download under its suggested name and returns the path. */
const saveSvg = async (saved: Download): Promise<string> => {
  const file = join(makeTempDir(), saved.suggestedFilename())
  await saved.saveAs(file)
  return file
}

const getText = (page: Page, id: string): Promise<string | null> =>
  page.locator(`#${id}`).textContent()

/** Returns an event's position in the window, before any scrolling or zooming. */
const getPosition = async (page: Page, at: EventIndex) => {
  const width = await page.locator("#scroll").evaluate(({ clientWidth }) => clientWidth)
  const box = (await page.locator("#canvas").boundingBox())!
  const columns = new Columns(layout.participants, width)
  return { x: box.x + columns.x(run.events[at]!.at)!, y: box.y + HEADER_HEIGHT + layout.ys[at]! }
}

describe("the trace viewer with 10,000 messages", () => {
  it("steps through events, and shows a node's state on hover", async () => {
    expect(run.messages.length).toBeGreaterThan(10_000)
    const page = await openRun()
    expect(await getText(page, "title")).toBe("many <b>calls</b>")
    expect(await getText(page, "panel")).toContain(
      `${CALLS} calls, ${13 * CALLS} messages, ${CALLS} lost`
    )

    await page.keyboard.press("ArrowDown")
    expect(await getText(page, "panel")).toContain("client 1 starts call 1 (Broadcast)")
    await page.getByRole("button", { name: "Next" }).click()
    expect(await getText(page, "panel")).toContain("Broadcast from client 1 to node 1")
    await page.getByRole("button", { name: "Go to reply" }).click()
    expect(await getText(page, "panel")).toContain("reply from node 1 to client 1")

    const decided = run.events.findIndex(({ kind, at }) => kind === "final" && at === 2)
    const { x, y } = await getPosition(page, decided)
    await page.mouse.move(x + 25, y + 2)
    expect(await getText(page, "panel")).toMatch(/^node 2 at 22 ms.*Echo"a"2133$/)
  })

  it("exports the visible region as SVG", async () => {
    const page = await openRun()
    const [saved] = await Promise.all([
      page.waitForEvent("download"),
      page.getByRole("button", { name: "Save as SVG" }).click()
    ])
    const picture = await openFile(await saveSvg(saved))
    expect((await picture.locator("text").allTextContents()).join()).toMatch(/node 1.*node 3/)
    const { width } = (await picture.locator("path").first().boundingBox())!
    expect(width).toBeGreaterThan(500)
  })

  it("opens at a failure, filters by call and phase, and zooms", async () => {
    const page = await openRun("node 2 sang")
    expect(await getText(page, "failure")).toBe("node 2 sang")
    const scroll = page.locator("#scroll")
    expect(await scroll.evaluate(({ scrollTop }) => scrollTop)).toBeGreaterThan(10_000)
    await scroll.evaluate((element) => element.scrollTo({ top: 0 }))
    const echo = run.messages.find(({ from, to }) => from === 1 && to === 2)!
    const [from, until] = [
      await getPosition(page, echo.sent),
      await getPosition(page, echo.arrived!)
    ]
    const colour = () => colourAt(page, (from.x + until.x) / 2, (from.y + until.y) / 2)
    const shown = await colour()
    await page.getByRole("button", { name: "Echo" }).click()
    expect(await colour()).not.toEqual(shown)
    await page.getByRole("button", { name: "Echo" }).click()
    expect(await colour()).toEqual(shown)

    const height = () => page.locator("#paper").evaluate(({ clientHeight }) => clientHeight)
    const whole = await height()
    await page.locator("#calls").selectOption({ index: 400 })
    expect(await height()).toBeLessThan(whole / 100)
    await page.locator("#calls").selectOption({ index: 0 })
    expect(await height()).toBe(whole)

    await scroll.press("0")
    expect(await height()).toBeLessThan(800)
    // A frame takes about 10 ms on an idle machine.
    expect(await frameMs(page)).toBeLessThan(1000)
  })
})

describe("the trace viewer for a failed simulation", () => {
  it("opens at the failing call, marks the violation and labels arrows with values", async () => {
    const check = Simulation.check(HastyBroadcast, BROADCAST_OPTIONS)
    const { message } = await Effect.runPromise(Effect.flip(check))
    const [, call] = /^Failing call: (call \d+),/m.exec(message)!
    const page = await openFile(/^Diagram: (.*)$/m.exec(message)![1]!)
    expect(await page.locator("#calls option:checked").textContent()).toMatch(`${call} (Broadcast)`)
    const [saved] = await Promise.all([
      page.waitForEvent("download"),
      page.getByRole("button", { name: "Save as SVG" }).click()
    ])
    const svg = readFileSync(await saveSvg(saved), "utf8").replaceAll("&quot;", '"')
    for (const text of ["Violated property: agreement", "Byzantine", call, '"a"', '"b"'])
      expect(svg).toContain(`>${text}</text>`)
  })
})

// The scripts below are strings because they run in the browser.

/** Returns the color of a pixel in the window after the next frame. */
const colourAt = (page: Page, x: number, y: number): Promise<string> =>
  page.evaluate(`(async () => {
    await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))
    const canvas = document.getElementById("canvas")
    const { left, top } = canvas.getBoundingClientRect()
    return canvas.getContext("2d").getImageData(${x} - left, ${y} - top, 1, 1).data.join()
  })()`)

/** Returns the median frame time while zooming in and out. */
const frameMs = (page: Page): Promise<number> =>
  page.evaluate(`(async () => {
    const times = []
    for (let i = 0; i < 20; i++) {
      const began = performance.now()
      document.getElementById(i % 10 < 5 ? "in" : "out").click()
      await new Promise(requestAnimationFrame)
      times.push(performance.now() - began)
    }
    return times.sort((a, b) => a - b)[10]
  })()`)

describe("quorate diagram", () => {
  it("reports a missing or invalid input file, with the reason", () => {
    const file = join(makeTempDir(), "run.json")
    const failed = (text: string) => {
      writeFileSync(file, text)
      return runDiagram([file]).stderr
    }
    expect(runDiagram([file]).stderr).toMatch(/no such file .*; check the path\n$/)
    expect(failed("{")).toBe(`${file}: invalid JSON: expected a file written by serializeRun\n`)
    expect(failed("[]")).toBe(
      `${file}: not a recorded run: expected a file written by serializeRun\n`
    )
    expect(failed('{"quorateRun":2,"events":[]}')).toContain("unsupported run format version 2")
    expect(runDiagram([])).toMatchObject({ code: 2 })
  })
})
