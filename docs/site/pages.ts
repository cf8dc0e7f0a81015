/**
 * Generates the site's pages from the repository's Markdown files, which are written for GitHub.
 * Every linked source file or directory also becomes a page, so that the site is self-contained.
 * Decision records are the exception: they are for contributors, and stay in the repository.
 */
import { cpSync, existsSync, mkdirSync, readdirSync, statSync, writeFileSync } from "node:fs"
import { dirname, extname, join, posix } from "node:path"
import { findOrigin, rewriteLinks } from "../../tools/release/links.ts"
import { PAGES, ROOT, readRepoFile } from "./folders.ts"

const LANGUAGES = /^(ts|js|json|proto|yaml|go|sh|html)$/
/** Directory listings omit generated code and tests. */
const UNLISTED = /^(gen|testdata)$|\.test\.ts$/
const RECORD_LINK = /\[[^\]]*\]\([./\w]*decisions\/[^)]*\)/g

const isDirectory = (path: string): boolean => statSync(join(ROOT, path)).isDirectory()

/** Maps the repository path of a file or directory to its path on the site. */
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
  if (path.endsWith(".md")) {
    const origin = findOrigin(readRepoFile("package.json"), posix.dirname(path))
    return readRepoFile(path).replace(RECORD_LINK, (link) => rewriteLinks(link, origin))
  }
  // These pages are half of the site and do not appear in the sidebar, which is slow to render.
  const head = `---\nsearch: false\naside: false\nsidebar: false\n---\n# ${path}\n`
  if (isDirectory(path)) {
    const names = readdirSync(join(ROOT, path)).filter((name) => !UNLISTED.test(name))
    return head + names.map((name) => `- [${name}](${posix.basename(path)}/${name})\n`).join("")
  }
  const language = LANGUAGES.exec(extname(path).slice(1))?.[0] ?? "text"
  return `${head}\`\`\`\`${language}\n${readRepoFile(path)}\`\`\`\`\n`
}

/** Renders the landing page: the README, with its introduction replaced by home.yaml. */
const renderHome = (): string => {
  const readme = readRepoFile("README.md")
  return `---\n${readRepoFile("docs/site/home.yaml")}---\n${readme.slice(readme.indexOf("\n## "))}`
}

/** Writes a page for the README and for everything that is reachable from it through links. */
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
    // The pattern skips fenced code blocks, which may contain text that looks like a link.
    writeFileSync(
      file,
      renderPage(path).replace(/^(`{3,})[\s\S]*?^\1$|\]\(([^)\s#?]+)/gm, (all, _, target) =>
        relink(all, target)
      )
    )
  }
  cpSync(join(ROOT, "docs/site/logo.svg"), join(PAGES, "public/logo.svg"))
}
