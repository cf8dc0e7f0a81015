/** A local npm registry that serves Quorate's packages, and redirects requests for all others. */
import { createHash } from "node:crypto"
import { once } from "node:events"
import { readFileSync } from "node:fs"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { basename } from "node:path"
import { ROOT, sh } from "./shell.ts"

const repoShell = { cwd: ROOT, env: process.env }

export interface Registry {
  readonly url: string
  stop(): void
}

/** Starts a registry in this process. Each archive is the only version of its package. */
export const startRegistry = async (archives: ReadonlyArray<string>): Promise<Registry> => {
  const upstream = (await sh("npm config get registry", repoShell)).trim().replace(/\/$/, "")
  const files = new Map<string, string | Buffer>()
  const server = createServer(({ url: path = "" }, response) => {
    const file = files.get(path)
    if (file !== undefined) response.writeHead(200, { "cache-control": "no-store" }).end(file)
    // Never fall back to a published version of the packages under test.
    else if (path.includes("quorate")) response.writeHead(404).end()
    else response.writeHead(307, { location: upstream + path }).end()
  })
  await once(server.listen(0, "127.0.0.1"), "listening")
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`

  for (const archive of archives) {
    const manifest = JSON.parse(await sh(`tar -xzOf '${archive}' package/package.json`, repoShell))
    const { name, version } = manifest
    const bytes = readFileSync(archive)
    const path = `/${name}/-/${basename(archive)}`
    const integrity = `sha512-${createHash("sha512").update(bytes).digest("base64")}`
    const release = { ...manifest, dist: { tarball: origin + path, integrity } }
    const metadata = {
      name,
      "dist-tags": { latest: version },
      versions: { [version]: release },
      time: { [version]: new Date().toISOString() }
    }
    files.set(path, bytes)
    files.set(`/${name}`, JSON.stringify(metadata))
    for (const tag of ["latest", version]) files.set(`/${name}/${tag}`, JSON.stringify(release))
  }
  return { url: `${origin}/`, stop: () => server.close().closeAllConnections() }
}
