/** Builds the documentation site, and tests the site and its playground in a real browser. */
import { existsSync, globSync, readFileSync } from "node:fs"
import { join } from "node:path"
import type { Page } from "playwright-core"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { FROM_PAPERS, PROTOCOLS } from "../../../docs/site/playground/examples.ts"
import { MINI_SEARCH } from "../../../docs/site/search.ts"
import { sh } from "../../../tools/release/shell.ts"
import { ENTRY_POINTS, ROOT, readSource } from "../../repository/sources.ts"
import { closeBrowser, openUrl } from "../../support/browser.ts"
import { serveStatic } from "../../support/network/staticFileServer.ts"
import { SEARCH_QUERIES } from "./searchQueries.ts"

afterAll(closeBrowser)

const DIST = join(ROOT, "docs/site/dist")
/** The base path under which GitHub Pages serves the site. */
const BASE = "/quorate/"
const host = await serveStatic(DIST, BASE)
beforeAll(() => sh(`npm run tool -- site --base ${BASE}`, { cwd: ROOT, env: process.env }))
afterAll(host.close)

const html = (path: string): string => readFileSync(join(DIST, path), "utf8")

const listPages = (folder = "."): ReadonlyArray<string> =>
  globSync(`${folder}/**/*.html`, { cwd: DIST })

/** Loads the site's index as the search box does. A search returns page URLs, best first. */
const loadSearch = async (): Promise<(query: string) => ReadonlyArray<string>> => {
  const [indexFile] = globSync(join(DIST, "assets/chunks/@localSearchIndexroot.*.js"))
  const theme = join(ROOT, "docs/site/node_modules/vitepress/dist/client/theme-default")
  const { loadLocalSearchIndex } = await import(join(theme, "support/local-search.js"))
  const index = loadLocalSearchIndex((await import(indexFile!)).default, MINI_SEARCH)
  return (query) => index.search(query).map(({ id }: { id: string }) => id.slice(1))
}

/** Returns the names that a page of the API reference should list as functions, but does not. */
const findUnlistedFunctions = (text: string, exports: object): ReadonlyArray<string> => {
  const section = text.split("<h2 ").find((it) => it.startsWith('id="functions"')) ?? ""
  // A function that several entry points export is documented once, and linked from the others.
  const isListed = (name: string) =>
    section.includes(`>${name}()`) || new RegExp(`Re-exports <a [^>]*>${name}<`).test(text)
  // Classes are functions too, but their names are capitalized.
  return Object.entries(exports).flatMap(([name, value]) =>
    typeof value === "function" && /^[a-z]/.test(name) && !isListed(name) ? [name] : []
  )
}

/** A browser script that displays a page's body, and lists its clipped or wrapped code. */
const MEASURE_CODE = `(body) => {
  document.body.innerHTML = body
  const isClipped = (pre) =>
    pre.scrollWidth > pre.clientWidth || pre.getBoundingClientRect().right > innerWidth
  const isWrapped = (line) =>
    line.textContent.length <= 100 &&
    line.offsetHeight > 1.5 * parseFloat(getComputedStyle(line).lineHeight)
  const find = (selector, isWrong, problem) =>
    [...document.querySelectorAll(selector)]
      .filter(isWrong)
      .map(({ textContent }) => problem + ": " + textContent.slice(0, 60))
  const problems = [...find("pre", isClipped, "clipped"), ...find(".line", isWrapped, "wrapped")]
  // Painting the page would take longer than measuring it.
  document.body.innerHTML = ""
  return problems
}`

describe("the site", () => {
  it("has no broken internal links", () => {
    const pages = new Map(listPages().map((path) => [path, html(path)]))
    expect(pages.size).toBeGreaterThan(100)
    const isThere = ({ pathname, hash }: URL): boolean => {
      const path = decodeURI(pathname).replace(/\/$/, "/index.html").slice(BASE.length)
      if (!pathname.startsWith(BASE) || !(pages.has(path) || existsSync(join(DIST, path))))
        return false
      return hash === "" || pages.get(path)!.includes(` id="${decodeURI(hash.slice(1))}"`)
    }
    const dead = [...pages].flatMap(([path, text]) =>
      [
        ...new Set(
          Array.from(text.matchAll(/<[^<>]* (?:href|src)="([^"]+)"/g), ([, link]) => link!)
        )
      ]
        .filter((link) => !/^(https?|data):/.test(link) && !isThere(new URL(link, host.url + path)))
        .map((link) => `${path}: ${link}`)
    )
    expect(dead).toEqual([])
  })

  it("publishes no decision record", () => {
    expect(listPages().filter((path) => path.includes("decisions/"))).toEqual([])
  })

  it.each([...ENTRY_POINTS.keys()])("introduces %s and lists its exports", async (entry) => {
    const page = `reference/api/${entry.replace(/\.js$/, "")}`
    const file = existsSync(join(DIST, `${page}.html`)) ? `${page}.html` : `${page}/index.html`
    const text = html(file)
    expect(text).toMatch(/<\/h1>\s*<p>/)
    const exports = await import(entry)
    const names = Object.keys(exports)
    expect(names.filter((name) => !new RegExp(`>${name}\\b`).test(text))).toEqual([])
    expect(findUnlistedFunctions(text, exports)).toEqual([])

    for (const [, path, name] of text.matchAll(/<li><a href="([^"]*namespaces[^"]*)">(\w+)</g)) {
      const { pathname } = new URL(path!, host.url + file)
      // A namespace that contains only types has no value.
      const members = exports[name!] ?? {}
      expect(findUnlistedFunctions(html(pathname.slice(BASE.length)), members), name).toEqual([])
    }
  })

  it("has no table in the API reference that is empty or only lists names", () => {
    const tables = listPages("reference/api").flatMap((path) =>
      Array.from(html(path).matchAll(/<tbody>.*?<\/tbody>|<\/thead><\/table>/gs), ([body]) => ({
        path,
        rows: body.split("<tr>").slice(1)
      }))
    )
    expect(tables.length).toBeGreaterThan(100)
    const isBareName = (row: string) => /^\w*[\s-]*$/.test(row.replace(/<[^>]*>/g, " ").trim())
    expect(tables.filter(({ rows }) => rows.every(isBareName))).toEqual([])
  })

  it.each(["forward", "reply", "wait", "ignore", "fail", "persist", "apply", "setTimer"])(
    "describes the directive %s wherever the API reference lists it",
    (directive) => {
      const rows = html("reference/api/quorate/namespaces/Service.html")
        .split("<tr>")
        .map((row) => row.split("</tr>")[0]!.split("</td>"))
        .filter(([name]) => name!.endsWith(`<code>${directive}</code>`))
      expect(rows).not.toEqual([])
      const isSentence = (cell: string) => /^\s*<td>[A-Z][a-z]+ .*\./.test(cell)
      expect(rows.filter((cells) => !cells.some(isSentence))).toEqual([])
    }
  )

  it("ranks a useful page among the first three results of each common query", async () => {
    const search = await loadSearch()
    const misses = Object.entries(SEARCH_QUERIES).flatMap(([query, pages]) => {
      const links = search(query).slice(0, 3)
      const isUseful = (link: string) => pages.some((path) => link.startsWith(path))
      return links.some(isUseful) ? [] : [`${query}: ${links.join(", ")}`]
    })
    expect(misses).toEqual([])
  })

  it("ranks every user guide above contributor pages and the API reference", async () => {
    const search = await loadSearch()
    const isGuide = (link: string) =>
      /^(getting-started|tutorials|concepts|guides|services|operations)\//.test(link)
    const isSecondary = (link: string) => /^(project|reference\/api)\/|CONTRIBUTING/.test(link)
    for (const query of [...Object.keys(SEARCH_QUERIES), "testing", "Replica", "decision"]) {
      const links = search(query)
      expect(links.slice(0, links.findLastIndex(isGuide) + 1).filter(isSecondary), query).toEqual(
        []
      )
    }
    // The search box shows 16 results.
    expect(search("architecture").slice(0, 16)).toContain("project/architecture.html#architecture")
  })

  it("finds an inflected phrase, a partial match and an error code, in dark mode", async () => {
    const page = await openUrl(host.url, { colorScheme: "dark" })
    // The search button has no click handler until Vue has hydrated the page.
    await page.waitForFunction('document.querySelector("#app").__vue_app__')
    await page.locator("html.dark").waitFor()
    await page.getByRole("button", { name: "Search" }).click()
    await page.locator(".VPLocalSearchBox input").fill("retrying with back-off")
    expect(await page.locator("a.result").first().getAttribute("href")).toBe(
      BASE + (await loadSearch())("retry backoff")[0]
    )
    // No page contains the first word, so the search falls back to any of the words.
    await page.locator(".VPLocalSearchBox input").fill("xylophone mdns")
    await page.locator('.VPLocalSearchBox a[href*="service-discovery"]').first().waitFor()
    await page.locator(".VPLocalSearchBox input").fill("wrong_store")
    await page.locator('.VPLocalSearchBox a[href*="reference/errors"]').first().click()
    await page.locator("main").getByText("Restore the original directory").waitFor()
  })

  it("clips no code, and fits 100 columns on a line, in a window 1,366 pixels wide", async () => {
    // Headless Chromium hides the scrollbar, which is up to 17 pixels wide.
    const viewport = { width: 1366 - 17, height: 768 }
    const page = await openUrl(host.url, { viewport, javaScriptEnabled: false })
    const pages = listPages().filter((path) => html(path).includes("<pre"))
    expect(pages.length).toBeGreaterThan(100)
    const problems: Array<string> = []
    for (const path of pages) {
      // All pages share one stylesheet, so replacing the content is equivalent to navigating.
      const body = /<body>(.*)<\/body>/s.exec(html(path))![1]!.replace(/<aside .*?<\/aside>/s, "")
      const found = await page.evaluate<Array<string>>(`(${MEASURE_CODE})(${JSON.stringify(body)})`)
      problems.push(...found.map((problem) => `${path}: ${problem}`))
    }
    expect(problems).toEqual([])
  })

  it("does not scroll horizontally on a phone-sized screen", async () => {
    const page = await openUrl(host.url, { viewport: { width: 375, height: 667 } })
    for (const path of [
      "",
      "getting-started/choosing-an-api.html",
      "reference/errors.html",
      "playground.html"
    ]) {
      await page.goto(host.url + path)
      if (path === "playground.html") await page.locator("[data-state=ready]").waitFor()
      expect(await page.evaluate("document.documentElement.scrollWidth"), path).toBe(375)
    }
  })
})

const openPlayground = async (url = `${host.url}playground.html`): Promise<Page> => {
  const page = await openUrl(url, { permissions: ["clipboard-read", "clipboard-write"] })
  await page.locator("[data-state=ready]").waitFor()
  return page
}

/** Clicks a button, waits for the result, and returns the playground's state and status line. */
const press = async (page: Page, button: string): Promise<string> => {
  await page.locator(button).click()
  const state = await page.locator(".playground:not([data-state=busy])").getAttribute("data-state")
  return `${state}: ${await page.locator("#status").textContent()}`
}

/** Replaces the contents of a file by pasting `text` into the editor. */
const write = async (page: Page, file: string, text: string): Promise<void> => {
  await page.getByRole("tab", { name: file }).click()
  await page.evaluate(`navigator.clipboard.writeText(${JSON.stringify(text)})`)
  await page.locator(".monaco-editor").first().click()
  await page.keyboard.press("Control+A")
  await page.keyboard.press("Control+V")
}

const getDiagram = (page: Page) => page.frameLocator("#diagram iframe")

/** Returns the visible text of a run's diagram. The diagram is a canvas, so this exports SVG. */
const readDiagram = async (page: Page): Promise<string> => {
  await page.locator("#diagram iframe").waitFor()
  await (await (await page.$("#diagram iframe"))!.contentFrame())!.waitForURL("about:srcdoc")
  const download = page.waitForEvent("download")
  await getDiagram(page).locator("#save").dispatchEvent("click")
  const svg = readFileSync(await (await download).path(), "utf8")
  return Array.from(svg.matchAll(/>([^<]+)<\/text>/g), ([, text]) => text)
    .join("\n")
    .replaceAll("&quot;", '"')
}

const example = (file: string): string => readSource(`apps/reliable-broadcast/${file}`).text

describe("the playground", () => {
  it("type-checks and draws every example, and finds its bug", async () => {
    const page = await openPlayground()
    await page.locator("[name=runs]").fill("1000")
    for (const { name } of PROTOCOLS) {
      await page.locator("#example").selectOption(`${name}-mistake`)
      await getDiagram(page).locator("canvas").waitFor()
      expect(await press(page, "#simulate"), name).toMatch(/^failed: Violated property: /)
      await getDiagram(page).locator("canvas").waitFor()
    }
    const table = readSource("docs/protocols/known-bugs.md").text
    for (const { name } of FROM_PAPERS) {
      await page.locator("#example").selectOption(name)
      await getDiagram(page).locator("nav li").first().waitFor()
      const [, steps] = new RegExp(`example=${name}\\) \\|[^|]+\\| (\\d+) \\|`).exec(table)!
      expect(await press(page, "#model-check"), name).toContain(
        `failed: Found a counterexample with ${steps} steps: `
      )
      await getDiagram(page).locator("#failure").waitFor()
    }
  })

  it("labels the instances of subprotocols with their keys", async () => {
    const page = await openPlayground(`${host.url}playground.html?example=common-subset`)
    expect(await readDiagram(page)).toContain("[proposer=2] root: ")
    await getDiagram(page).getByRole("button", { name: "rbc.Echo" }).waitFor()
    await page.locator("[name=runs]").fill("2")
    expect(await press(page, "#simulate")).toMatch(/^passed: 2 runs passed/)
  })

  it("passes a fixed protocol in the model checker, but not a silent one", async () => {
    const page = await openPlayground(`${host.url}playground.html?example=lock`)
    const lastStep = getDiagram(page).locator("nav li").last()
    expect(await lastStep.textContent()).toContain("allow")

    await page.getByText("Explain the bug").click()
    await page.locator("#fix").click()
    expect(await press(page, "#model-check")).toMatch(/^passed: No violation in \d+ states/)
    expect(await lastStep.textContent()).toContain("allow")

    const { text } = readSource("examples/mistakes/lock.ts")
    await write(page, "lock.ts", text.replace("({ reply }) => reply({})", "() => []"))
    expect(await press(page, "#model-check")).toMatch(
      /^failed: vacuous check: .* no call completed/
    )
  })

  it("draws a labeled diagram on load and after a run, and steps through a failure", async () => {
    const page = await openPlayground()
    const label = /^"[ab]"$/m
    expect(await readDiagram(page)).toMatch(label)
    await page.locator("[name=runs]").fill("3")
    expect(await press(page, "#simulate")).toMatch(/^passed: 3 runs passed.*\s+Handlers: /)
    const passing = await readDiagram(page)
    expect(passing).toMatch(label)
    expect(passing).not.toContain("Violated property")

    await page.locator("#example").selectOption("broadcast-mistake")
    await page.locator("[name=runs]").fill("100")
    await page.locator("[name=nodes]").fill("7")
    await page.locator("[name=byzantine]").fill("2")
    await page.locator("[name=faults]").selectOption("crashes")
    const verdict = await press(page, "#simulate")
    expect(verdict).toMatch(/^failed: Violated property: agreement.*Byzantine nodes:/s)
    expect(await readDiagram(page)).toContain("Violated property: agreement")
    // The verdict, the diagram and the stepper use the same identifier for the failing call.
    const call = new RegExp(`${/call \d+/.exec(verdict)![0]}\\b`)
    const diagram = getDiagram(page)
    expect(await diagram.locator("#calls option:checked").textContent()).toMatch(call)
    expect(await press(page, "#replay")).toMatch(/^failed: A property is violated after \d+ steps/)
    expect(await diagram.locator("#failure").textContent()).toMatch(call)
    await diagram.getByText("node 7").first().waitFor()

    expect(await press(page, "#step")).toContain("Step 0.")
    await diagram.getByRole("region", { name: "node 2" }).getByRole("link").first().press("Enter")
    await page.getByText("Step 1.").waitFor()
  })

  it("updates the types when a .proto file changes, and shares the change in a link", async () => {
    const page = await openPlayground()
    const proto = example("proto/rb/v1/broadcast.proto")
    await write(page, "broadcast.proto", proto.replace('"Echo"', '"Shout"'))
    expect(await press(page, "#simulate")).toContain("forwards to unknown phase Shout")
    await write(page, "broadcast.proto", proto.replaceAll("Echo", "Shout"))
    expect(await press(page, "#simulate")).toMatch(
      /^error: Type error in bracha.ts, line 4: Property 'echo' does not exist/
    )
    await page.locator(".squiggly-error").first().waitFor()
    await write(page, "bracha.ts", example("bracha.ts").replaceAll("echo", "shout"))
    await page.locator(".squiggly-error").first().waitFor({ state: "detached" })

    // Move the cursor to the end of `forward.shout`.
    const keys = [
      "Control+Home",
      ...Array(3).fill("ArrowDown"),
      "End",
      ...Array(10).fill("ArrowLeft")
    ]
    for (const key of [...keys, "Control+Space"]) await page.keyboard.press(key)
    await page.locator(".suggest-widget .monaco-list-row", { hasText: "shout" }).waitFor()

    await page.locator("#share").click()
    await page.getByText("Link copied").waitFor()
    const other = await openPlayground(
      await page.evaluate<string>("navigator.clipboard.readText()")
    )
    await other.locator(".monaco-editor").getByText("shout").first().waitFor()
    // Code from a link is untrusted, so it must not run for a preview.
    expect(await other.locator("#diagram").textContent()).toContain("after you run the code")
    await other.locator("[name=runs]").fill("3")
    expect(await press(other, "#simulate")).toMatch(/^passed: 3 runs passed/)
  })

  it("reports progress, rejects invalid code before it runs, and stops a loop", async () => {
    const page = await openPlayground()
    await page.locator("[name=runs]").fill("100000")
    await page.locator("#simulate").click()
    await page.getByText(/\d+ of 100000 runs/).waitFor()
    expect(await press(page, "#stop")).toMatch(/^ready: Stopped/)

    await write(page, "bracha.ts", "\nexport const Bracha = 1 +")
    expect(await press(page, "#simulate")).toBe(
      "error: Syntax error in bracha.ts, line 2: Expression expected."
    )
    // The loop never ends, so a result proves that the code did not run.
    const loop = `${example("bracha.ts")}for (;;);`
    await write(page, "bracha.ts", `const n: number = "1"\n${loop}`)
    expect(await press(page, "#simulate")).toBe(
      "error: Type error in bracha.ts, line 1: Type 'string' is not assignable to type 'number'."
    )
    await write(page, "bracha.ts", loop)
    await page.locator("#simulate").click()
    await page.getByText("Running…").waitFor()
    expect(await press(page, "#stop")).toMatch(/^ready: Stopped/)
  })
})
