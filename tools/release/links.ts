/** Fixes the links in a package's Markdown pages, whose targets exist only in the repository. */
import { posix } from "node:path"

/** A page's location in the repository. */
export interface Origin {
  /** The repository's web address on GitHub, if package.json names one. */
  readonly repository: string | undefined
  /** The Git tag of the release. */
  readonly tag: string
  /** The page's directory, relative to the root of the repository. */
  readonly directory: string
}

/** Returns the origin of the pages in a directory, given the text of the package's package.json. */
export const findOrigin = (manifest: string, directory: string): Origin => {
  const { version, repository } = JSON.parse(manifest)
  const address = repository?.url.replace(/^git\+|\.git$/g, "")
  return { repository: address, tag: `v${version}`, directory }
}

const CODE_OR_LINK = /^```.*?^```|\[([^\]\n]*)\]\(([^)\s]+)\)|<img src="([^"]+)"[^>]*>/gms
const RELATIVE = /^(?![a-z]+:|#)/

/**
 * Points the relative links and images of a Markdown page at the release's tag in the repository.
 * Without a repository, it keeps only the text of these links and removes the images.
 */
export const rewriteLinks = (page: string, { repository, tag, directory }: Origin): string =>
  page.replace(CODE_OR_LINK, (match, text?: string, link?: string, image?: string) => {
    const target = link ?? image
    if (target === undefined || !RELATIVE.test(target)) return match
    if (repository === undefined) return text ?? ""
    const path = `${tag}/${posix.join(directory, target)}`
    return image === undefined
      ? `[${text}](${repository}/blob/${path})`
      : match.replace(image, `${repository}/raw/${path}`)
  })
