/** Opens pages in the locally installed Chromium. */
import { type BrowserContextOptions, chromium, type Page } from "playwright-core"
import { onTestFinished } from "vitest"
import { execute } from "./processes/program.ts"

/** Opens a local file. The test fails if the page makes a network request. */
export const openFile = (path: string): Promise<Page> => open(`file://${path}`, "file:")

/** Opens a page from a loopback server. The test fails if the page contacts another host. */
export const openUrl = (url: string, options?: BrowserContextOptions): Promise<Page> =>
  open(url, "http://127.0.0.1:", options)

/** Opens a page. The test fails if it throws or requests a URL without the `allowed` prefix. */
const open = async (
  url: string,
  allowed: string,
  options?: BrowserContextOptions
): Promise<Page> => {
  const found = await execute("sh", ["-c", "command -v chromium"])
  const browser = await chromium.launch({ executablePath: found.trim() })
  onTestFinished(() => browser.close())
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, ...options })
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
