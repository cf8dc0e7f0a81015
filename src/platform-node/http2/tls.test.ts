import { describe, expect, it } from "vitest"
import { isPathAllowed, type ListenTls, makeTlsServerOptions } from "./tls.ts"

const key = new Uint8Array(32)
const READ = "/demo.v1.Inspection/"
const WRITE = "/demo.v1.Members/Change"
const tls: ListenTls = {
  shared: [
    { name: "member", key },
    { name: "client", key, paths: [READ] }
  ]
}

/** Returns a socket whose client has presented the pre-shared key with this name. */
const connectAs = (name: string): object => {
  const socket = {}
  makeTlsServerOptions(tls, 1_000).pskCallback!(socket as never, name)
  return socket
}

describe("isPathAllowed", () => {
  it("allows a restricted key only the paths that begin with its prefix", () => {
    const socket = connectAs("client")
    expect(isPathAllowed(tls, socket, `${READ}Get`)).toBe(true)
    for (const path of [WRITE, `${WRITE}?${READ}`, `${WRITE}${READ}`, undefined])
      expect(isPathAllowed(tls, socket, path), path).toBe(false)
  })

  it("allows an unrestricted key every path, and an unknown key no path", () => {
    expect(isPathAllowed(tls, connectAs("member"), WRITE)).toBe(true)
    expect(isPathAllowed(tls, connectAs("stranger"), `${READ}Get`)).toBe(false)
  })

  it("denies a request whose socket has already been detached", () => {
    expect(isPathAllowed(tls, undefined, `${READ}Get`)).toBe(false)
  })
})
