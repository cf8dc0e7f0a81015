import { describe, expect, it } from "vitest"
import { rewriteLinks } from "./links.ts"

const origin = { repository: "https://github.com/a/b", tag: "v1.0.0", directory: "packages/c" }
const PAGE = 'See the [guide](../../docs/a.md#setup).<img src="run.svg" alt="A run">'

describe("rewriteLinks", () => {
  it("points relative links and images at the release's tag", () => {
    expect(rewriteLinks(PAGE, origin)).toBe(
      "See the [guide](https://github.com/a/b/blob/v1.0.0/docs/a.md#setup)." +
        '<img src="https://github.com/a/b/raw/v1.0.0/packages/c/run.svg" alt="A run">'
    )
  })

  it("keeps only the link text if the repository is unknown", () => {
    expect(rewriteLinks(PAGE, { ...origin, repository: undefined })).toBe("See the guide.")
  })

  it("leaves absolute links, anchors and code blocks unchanged", () => {
    const page = "[Effect](https://effect.website) [top](#top)\n```ts\nhandlers[0](call)\n```\n"
    expect(rewriteLinks(page, origin)).toBe(page)
  })
})
