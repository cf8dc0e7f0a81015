/** Opens pages in the locally installed Chromium. */
import { type Browser, type BrowserContextOptions, chromium, type Page } from "playwright-core"
import { onTestFinished } from "vitest"
import { execute } from "./processes/program.ts"

/** Opens a local file. The test fails if the page makes a network request. */
export const openFile = (path: string): Promise<Page> => open(`file://${path}`, "file:")

/** Opens a page from a loopback server. The test fails if the page contacts another host. */
export const openUrl = (url: string, options?: BrowserContextOptions): Promise<Page> =>
  open(url, "http://127.0.0.1:", options)

/** The tests of a file share one browser, because a launch takes seconds of CPU time. */
let launched: Promise<Browser> | undefined

/** A test file that opens pages must pass this to `afterAll`. */
export const closeBrowser = async (): Promise<void> => {
  const browser = launched
  launched = undefined
  await (await browser)?.close()
}

const launch = async (): Promise<Browser> => {
  const found = await execute("sh", ["-c", "command -v chromium"])
  return chromium.launch({ executablePath: found.trim() })
}

/** Opens a page. The test fails if it throws or requests a URL without the `allowed` prefix. */
const open = async (
  url: string,
  allowed: string,
  options?: BrowserContextOptions
): Promise<Page> => {
  launched ??= launch()
  // Each page has its own browser context, so pages share no storage, cache or permissions.
  const page = await (await launched).newPage({
    viewport: { width: 1280, height: 800 },
    ...options
  })
  onTestFinished(() => page.close())
  // The default of 30 seconds is too short for a busy machine.
  page.setDefaultTimeout(120_000)
  const errors: Array<string> = []
  page.on("pageerror", ({ message }) => errors.push(message))
  page.on("request", (request) => {
    if (!request.url().startsWith(allowed)) errors.push(`asks for ${request.url()}`)
  })
  onTestFinished(() => {
    if (errors.length > 0) throw new Error(errors.join("\n"))
  })
  await page.goto(url)
  return page
}
