/**
 * Gathers the pages of the site. The pages of the repository stay as GitHub shows them. What they
 * link to, such as the file of a program, becomes a page too. So the site needs no other host.
 */
import { cpSync, existsSync, mkdirSync, readdirSync, statSync, writeFileSync } from "node:fs"
import { dirname, extname, join, posix } from "node:path"
import { PAGES, ROOT, readRepoFile } from "./folders.ts"

const LANGUAGES = /^(ts|js|json|proto|yaml|go|sh|html)$/
/** The page of a folder omits generated code and tests. */
const UNLISTED = /^(gen|testdata)$|\.test\.ts$/

const isDirectory = (path: string): boolean => statSync(join(ROOT, path)).isDirectory()

/** Returns where a file or folder of the repository is on the site. */
export const toRoute = (path: string): string => {
  if (path === "README.md") return "index.md"
  if (path === "docs/README.md") return "contents.md"
  const route = path.startsWith("docs/") ? path.slice("docs/".length) : `source/${path}`
  if (isDirectory(path)) return `${route}/index.md`
  if (/\.(md|svg)$/.test(path)) return route.replace(/README\.md$/, "index.md")
  return `${route}.md`
}

const renderPage = (path: string): string => {
  if (path === "README.md") return renderHome()
  if (path.endsWith(".md")) return readRepoFile(path)
  const head = `---\nsearch: false\naside: false\n---\n# ${path}\n`
  if (isDirectory(path)) {
    const names = readdirSync(join(ROOT, path)).filter((name) => !UNLISTED.test(name))
    return head + names.map((name) => `- [${name}](${posix.basename(path)}/${name})\n`).join("")
  }
  const language = LANGUAGES.exec(extname(path).slice(1))?.[0] ?? "text"
  return `${head}\`\`\`\`${language}\n${readRepoFile(path)}\`\`\`\`\n`
}

/** The landing page is the README, with a head of its own. */
const renderHome = (): string => {
  const readme = readRepoFile("README.md")
  return `---\n${readRepoFile("docs/site/home.yaml")}---\n${readme.slice(readme.indexOf("\n## "))}`
}

/** Writes the README, all that it links to, and so on. */
export const writePages = (): void => {
  const wanted = new Set(["README.md"])
  for (const path of wanted) {
    const file = join(PAGES, toRoute(path))
    mkdirSync(dirname(file), { recursive: true })
    if (path.endsWith(".svg")) {
      cpSync(join(ROOT, path), file)
      continue
    }
    const relink = (all: string, target?: string): string => {
      if (target === undefined || /^[a-z]+:/.test(target)) return all
      const linked = posix.join(posix.dirname(path), target)
      const readme = `${linked}/README.md`
      const shown = existsSync(join(ROOT, readme)) ? readme : linked
      wanted.add(shown)
      return `](/${toRoute(shown)}`
    }
    // A program may have text that looks like a link, so the pattern skips blocks of code.
    writeFileSync(
      file,
      renderPage(path).replace(/^(`{3,})[\s\S]*?^\1$|\]\(([^)\s#?]+)/gm, (all, _, target) =>
        relink(all, target)
      )
    )
  }
  cpSync(join(ROOT, "docs/site/logo.svg"), join(PAGES, "public/logo.svg"))
}
