/**
 * The MiniSearch options of the site's search. VitePress sends the source text of each function to
 * the browser, so a function must not refer to anything outside its own body.
 */

/**
 * Splits a page's field, or a query if there is no `field`, into words. Underscores are kept, so
 * that an error code such as `wrong_store` is a single search term. A page's compounds, such as
 * "health check" and `idempotencyKey`, are indexed both whole and in parts.
 */
const tokenize = (text: string, field?: string): Array<string> => {
  const heads = "back|fail|health|keep|pub|roll|shut|time"
  const tails = "alive|back|checks?|down|off|out|over|pressure|sub|up"
  const compound = new RegExp(`\\b(${heads})[ /-](${tails})\\b`, "gi")
  if (field === undefined) return text.replace(compound, "$1$2").split(/[^\p{L}\p{N}_]+/u)
  const plain = text.replace(/&\w+;/g, " ").replace(compound, "$1 $2 $1$2")
  return (plain.match(/[\p{L}\p{N}_-]+/gu) ?? []).flatMap((word) => {
    const parts = word.split("-")
    return [...new Set([parts.join(""), ...parts, ...word.split(/[_-]|(?<=[a-z]{2})(?=[A-Z])/)])]
  })
}

/** Drops stop words, and reduces related words such as "retries" and "retrying" to one stem. */
const toStem = (word: string): string | null => {
  const term = word.toLowerCase()
  if (/^(an?|and|are|at|can|do|does|for|how|i|in|is|my|of|on|or|the|to|what|with)$/.test(term))
    return null
  const abbreviations = new Map([
    ["k8s", "kubernetes"],
    ["max", "maximum"],
    ["ssl", "tls"]
  ])
  return (abbreviations.get(term) ?? term)
    .replace(/(?<=..)ie[sd]$/, "y")
    .replace(/(?<=..[^su])s$/, "")
    .replace(/(?<=^[^aeiou][aeiou][^aeiouwxy])(ed|ing)$/, "e")
    .replace(/(?<=[aeiouy].*)(?<=...)(ing|(?<!e)ed)$|(?<=....)(e|ly|ment|(?<=t)ion)$/, "")
    .replace(/(?<=..)([glmnpt])\1$/, "$1")
}

/**
 * Returns the factor for the score of a page's sections. Partial matches never compete with full
 * ones, so contributor pages and the API reference can safely rank below every user guide.
 */
const weighPage = (url: string): number => {
  if (/^\/project\/(?!benchmarks)|CHANGELOG|CONTRIBUTING/.test(url)) return 1e-8
  if (/^\/(reference\/(api\/|wire-protocol)|source\/(bench|test|tools)\/|project\/)/.test(url))
    return 1e-4
  // These sections are lists of links.
  if (/^\/contents|#next-steps$/.test(url)) return 0.3
  // These pages mention many topics that a guide explains in full.
  return /^\/(protocols|reference|tutorials|source\/(?!SECURITY))/.test(url) ? 0.7 : 1
}

export const MINI_SEARCH = {
  options: { tokenize, processTerm: toStem },
  searchOptions: {
    combineWith: "AND" as const,
    // Only the last word can be incomplete.
    prefix: (_: string, i: number, terms: ReadonlyArray<string>) => i === terms.length - 1,
    // A short word is one edit away from many unrelated words, such as "lock" from "clock".
    fuzzy: (term: string) => (term.length > 5 ? 1 : false),
    weights: { prefix: 0.2, fuzzy: 0.1 },
    boostDocument: weighPage
  }
}

/** Finds the sections with all of the query's words, or if there are none, with any of them. */
export const searchWithFallback = <Result>(
  index: { search: (query: string, options?: { combineWith: "OR" }) => Array<Result> },
  query: string
): Array<Result> => {
  const results = index.search(query)
  return results.length > 0 ? results : index.search(query, { combineWith: "OR" })
}
