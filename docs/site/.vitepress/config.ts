import { globSync } from "node:fs"
import { join, posix } from "node:path"
import { type DefaultTheme, defineConfig, type Plugin } from "vitepress"
import manifest from "../../../package.json" with { type: "json" }
import { collectDeclarations } from "../declarations.ts"
import { PAGES, ROOT, readRepoFile } from "../folders.ts"
import { toRoute } from "../pages.ts"
import { FROM_PAPERS, PROTOCOLS } from "../playground/examples.ts"
import { MINI_SEARCH, searchWithFallback } from "../search.ts"

const listApiPages = (): Array<DefaultTheme.SidebarItem> =>
  globSync("**/*.md", { cwd: join(PAGES, "reference/api") })
    .filter((path) => path !== "index.md")
    .map((path) => ({
      // TypeDoc adds a numeric suffix to a page whose name collides with another export.
      text: path.replace(/(\/index|-\d+)?\.md$/, "").replace(/.*\/namespaces\//, "· "),
      link: `/reference/api/${path}`,
      // This key sorts an entry point's namespaces directly below it.
      key: path.replace(/(\/index)?\.md$/, "").replace("/namespaces/", " ")
    }))
    .sort((a, b) => (a.key < b.key ? -1 : 1))

/** The sidebar mirrors docs/README.md, in which each section heading precedes a list of pages. */
const sidebar = readRepoFile("docs/README.md")
  .split("\n## ")
  .slice(1)
  .map((part, i) => ({
    text: part.slice(0, part.indexOf("\n")),
    collapsed: i > 0,
    items: Array.from(part.matchAll(/^- \[(.+?)\]\((.+?)\)/gm), ([, text, target]) => ({
      text: text!.replaceAll("`", ""),
      link: `/${toRoute(posix.join("docs", target!))}`,
      ...(target === "reference/typescript-api.md" && { collapsed: true, items: listApiPages() })
    }))
  })) satisfies DefaultTheme.Sidebar

/** The simulator modules that require Node.js. The browser build substitutes platform.ts. */
const NODE_ONLY_MODULES =
  /\/(run\/files|model-checker\/serve|time\/cpuMs)\.ts$|^\.\/(files|serve)\.ts$/

const makeBrowserPlugin = (): Plugin => ({
  name: "quorate in a browser",
  enforce: "pre",
  resolveId: (name, importer = "") => {
    if (NODE_ONLY_MODULES.test(name) && importer.includes("/src/testing/"))
      return join(ROOT, "docs/site/playground/worker/platform.ts")
    const entry = manifest.exports[name.replace(/^quorate/, ".") as "."]
    return name.startsWith("quorate") ? join(ROOT, entry["quorate-source"]) : undefined
  }
})

const playground: Plugin = {
  name: "playground",
  enforce: "pre",
  resolveId: (name) => (name === "virtual:playground" ? `\0${name}` : undefined),
  load: (id) => {
    // The protobuf plugins only emit TypeScript here, so their transpiler can be stubbed out.
    if (/protoplugin\/dist\/\w+\/transpile\.js$/.test(id)) return "export const transpile = 0"
    if (id !== "\0virtual:playground") return undefined
    const paths = [...PROTOCOLS, ...FROM_PAPERS].flatMap(({ files }) => files)
    const sources = Object.fromEntries(paths.map((path) => [path, readRepoFile(path)]))
    return `export const SOURCES = ${JSON.stringify(sources)}
      export const DECLARATIONS = ${JSON.stringify(collectDeclarations())}`
  }
}

/** VitePress has no option for a second search, so this plugin edits its search box. */
const searchFallback: Plugin = {
  name: "search fallback",
  enforce: "pre",
  transform: (code, id) => {
    if (!id.endsWith("/VPLocalSearchBox.vue")) return undefined
    const call = "= index.search("
    if (!code.includes(call)) throw new Error(`missing "${call}" in ${id}; update this plugin`)
    return code.replace(call, `= (${searchWithFallback})(index, `)
  }
}

/** Renders a page for the search index. Highlighting its code would be slow and add nothing. */
const renderForSearch: DefaultTheme.LocalSearchOptions["_render"] = (source, env, markdown) => {
  const tokens = markdown.parse(source, env)
  if (env.frontmatter?.["search"] === false) return ""
  for (const token of tokens) if (token.type === "fence") token.type = "code_block"
  return markdown.renderer.render(tokens, {}, env)
}

export default defineConfig({
  title: "Quorate",
  description: manifest.description,
  srcDir: PAGES,
  outDir: "dist",
  cacheDir: "tmp/cache",
  transformHead: ({ siteData: { base } }) => [["link", { rel: "icon", href: `${base}logo.svg` }]],
  markdown: {
    attrs: false,
    languageAlias: { hex: "txt" },
    // Generate the same heading anchors as GitHub, so that links work in both places.
    anchor: {
      slugify: (heading) =>
        heading
          .trim()
          .toLowerCase()
          .replace(/[^\p{L}\p{N}\s_-]/gu, "")
          .replace(/\s/g, "-")
    }
  },
  themeConfig: {
    logo: { src: "/logo.svg", alt: "" },
    nav: [
      { text: "Docs", link: "/getting-started/introduction" },
      { text: "Protocols", link: "/protocols/supported-families", activeMatch: "^/protocols/" },
      { text: "API", link: "/reference/typescript-api", activeMatch: "^/reference/.*api" },
      { text: "Benchmarks", link: "/project/benchmarks" },
      { text: "Playground", link: "/playground" },
      { text: `v${manifest.version}`, link: `/${toRoute("CHANGELOG.md")}` }
    ],
    sidebar,
    outline: [2, 3],
    search: {
      provider: "local",
      options: { detailedView: true, miniSearch: MINI_SEARCH, _render: renderForSearch }
    },
    footer: { message: `Version ${manifest.version}. MIT license.` }
  },
  vite: {
    plugins: [makeBrowserPlugin(), playground, searchFallback],
    worker: { format: "es", plugins: () => [makeBrowserPlugin()] },
    // The editor is large, and only the playground loads it.
    build: { chunkSizeWarningLimit: 8_000, reportCompressedSize: false }
  }
})
