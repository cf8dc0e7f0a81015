/** The repository checks that Biome cannot express. tidy.test.ts runs them on every file. */
import { posix } from "node:path"
import type { Source, Violation } from "./sources.ts"

interface TextBan {
  readonly names: RegExp
  readonly except: RegExp
  readonly instead: string
}

/** References that a reader of the repository cannot follow, and markers of unfinished work. */
const TEXT_BANS: ReadonlyArray<TextBan> = [
  {
    names: /\/work\/|\.\.\/shared\b(?!\.|\/\w+\.ts)/,
    except: /^$/,
    instead: "no path outside the repository"
  },
  {
    names: /\b(DESIGN|STYLE)\.md\b|\bdesign\/\w+\.md\b/,
    except: /^$/,
    instead: "docs/project/architecture.md, or the reason itself"
  },
  { names: /\bissues? \d+\b/i, except: /^$/, instead: "say `a later release`" },
  { names: /\b(TODO|FIXME|XXX|HACK)\b/, except: /^$/, instead: "do it, or leave it out cleanly" },
  {
    // Biome's rules miss it.effect.only, it.todo and ctx.skip.
    names: /\b((it|test|describe)(\.\w+)*|ctx|context)\.(skip|only|todo)\(/,
    except: /^$/,
    instead: "fix the test or delete it"
  },
  {
    // With weights, no count of nodes identifies a quorum. The exempt files define or test quorums,
    // print them, use the size as a lower bound only, or belong to a protocol that rejects weights.
    names: /\.sizeMin\b|\bsystem\.faults\b|\b(faults|sizeMin)\b[\w, ]*}( = \S*system|: Quorum)/,
    except: new RegExp(
      "^(test|bench|docs/(concepts|decisions)|src/(quorum|testing|group))/|\\.test\\.ts$|" +
        "/(voteRouting|noQuorum|keygen|hetpaxos/groupGraph)\\.ts$"
    ),
    instead: "system.isQuorum(nodes), because a count ignores weights"
  },
  {
    names: /\binstanceof (Error|Promise)\b/,
    except: /^(?!src\/)|\.test\.ts$|^src\/base\/realm\.ts$/,
    instead: "isError or isThenable (src/base/realm.ts), which also work in Jest's sandbox"
  },
  { names: /@ts-(ignore|nocheck)\b/, except: /^$/, instead: "fix the type" },
  {
    names: /@ts-expect-error\b/,
    except: /^test\/(types\/|integration\/generatedCode\.test\.ts$)/,
    instead: "what must not compile is tested in test/types"
  }
]

const COLUMNS_MAX = 100

/** Matches lines with a URL or an import, which the formatter cannot wrap. */
const UNBREAKABLE = /:\/\/|^(import|export|}) .*from "[^"]+"$/

export const checkColumns = ({ path, text }: Source): ReadonlyArray<Violation> =>
  text
    .split("\n")
    .flatMap((line, at) =>
      [...line].length <= COLUMNS_MAX || UNBREAKABLE.test(line)
        ? []
        : [{ path, line: at + 1, message: `${[...line].length} columns; at most ${COLUMNS_MAX}` }]
    )

export const checkText = ({ path, text }: Source): ReadonlyArray<Violation> =>
  text.split("\n").flatMap((content, at) =>
    TEXT_BANS.flatMap(({ names, except, instead }) => {
      const found = except.test(path) ? null : names.exec(content)
      if (found === null) return []
      return [
        { path, line: at + 1, message: `"${found[0]}" may not stand here; instead: ${instead}` }
      ]
    })
  )

/** Returns the anchor that GitHub generates for a Markdown heading. */
const anchorOf = (heading: string): string =>
  heading
    .trim()
    .toLowerCase()
    .replace(/[^\p{L}\p{N}\s_-]/gu, "")
    .replace(/\s/g, "-")

const withoutFences = (text: string): ReadonlyArray<string> => {
  let inside = false
  return text.split("\n").map((line) => {
    const fence = /^\s*(```|~~~)/.test(line)
    if (fence) inside = !inside
    return fence || inside ? "" : line
  })
}

const anchorsIn = (text: string): ReadonlySet<string> =>
  new Set(
    withoutFences(text).flatMap((line) => {
      const heading = /^#{1,6} (.+)$/.exec(line)
      return heading === null ? [] : [anchorOf(heading[1]!)]
    })
  )

export type ReadText = (path: string) => string | undefined

/** Reports Markdown links to a file or heading that does not exist. */
export const checkLinks = (source: Source, read: ReadText): ReadonlyArray<Violation> =>
  withoutFences(source.text).flatMap((line, at) =>
    [...line.matchAll(/\[[^\]]*\]\(([^)\s]+)\)/g)].flatMap(([, target]) => {
      if (/^[a-z]+:/.test(target!)) return []
      const [file, anchor] = target!.replace(/\?[^#]*/, "").split("#") as [
        string,
        string | undefined
      ]
      const path = file === "" ? source.path : posix.join(posix.dirname(source.path), file)
      const text = file === "" ? source.text : read(path)
      const broken = (message: string) => [{ path: source.path, line: at + 1, message }]
      if (text === undefined) return broken(`a link to ${path}, which does not exist`)
      if (anchor === undefined || anchorsIn(text).has(anchor)) return []
      return broken(`a link to #${anchor}, which is not a heading in ${path}`)
    })
  )

/** Matches the comment in a line of code, assuming that the code is formatted. */
const COMMENT = /(^\s*(\/\/|\/?\*)| \/\/ ).*/
const FOLDERS = "src|test|docs|proto|packages|gen|apps|cli|deploy|examples|bench|tools"
const MENTION = new RegExp(
  `(?<![\\w./@-])((?:${FOLDERS})/[\\w./-]+\\.(?:ts|md|proto|json|js|yaml)|[A-Z]{4,}\\.md)\\b`,
  "g"
)

/** Reports paths that are mentioned in prose or in a comment but do not exist. */
export const checkMentions = (
  source: Source,
  exists: (path: string) => boolean
): ReadonlyArray<Violation> => {
  const isCode = /\.[cm]?[jt]s$/.test(source.path)
  const prose = source.text.split("\n").map((text, at) => ({
    content: isCode ? (COMMENT.exec(text)?.[0] ?? "") : text,
    line: at + 1
  }))
  const folder = posix.dirname(source.path)
  return prose.flatMap(({ content, line }) =>
    [...content.matchAll(MENTION)]
      .map(([, path]) => path!)
      .filter((path) => !exists(path) && !exists(posix.join(folder, path)))
      .map((path) => ({ path: source.path, line, message: `names ${path}, which does not exist` }))
  )
}

/** Reports paths that would collide on a case-insensitive file system. */
export const checkCase = (paths: ReadonlyArray<string>): ReadonlyArray<Violation> => {
  const known = new Map<string, string>()
  return paths.flatMap((path) => {
    const other = known.get(path.toLowerCase())
    known.set(path.toLowerCase(), path)
    return other === undefined
      ? []
      : [{ path, line: 1, message: `differs from ${other} only by case` }]
  })
}

interface Lock {
  readonly packages: { readonly [path: string]: Locked }
}
interface Locked {
  readonly dependencies?: object
  readonly optionalDependencies?: object
}

/**
 * Reports dependencies that are missing from a lock file, which make `npm ci` fail. npm silently
 * omits optional packages for other platforms if its registry does not have them.
 */
export const checkLock = ({ path, text }: Source): ReadonlyArray<Violation> => {
  const { packages } = JSON.parse(text) as Lock
  const isResolvable = (folder: string, name: string): boolean => {
    if (`${folder}node_modules/${name}` in packages) return true
    const up = Math.max(0, folder.lastIndexOf("node_modules/"))
    return folder !== "" && isResolvable(folder.slice(0, up), name)
  }
  return Object.entries(packages).flatMap(([owner, { dependencies, optionalDependencies }]) =>
    Object.keys({ ...dependencies, ...optionalDependencies })
      .filter((name) => !isResolvable(owner === "" ? "" : `${owner}/`, name))
      .map((name) => ({ path, line: 1, message: `lacks ${name}, which ${owner || "it"} asks for` }))
  )
}
