/**
 * Attacks the TLS inside a node's links with an independent client, test/system/attacks/tlsClient.
 * The node relies on undocumented behavior of `TLSSocket`, so each runtime is attacked.
 */

import { execFileSync } from "node:child_process"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { beforeAll, describe, expect, it } from "vitest"
import { ROOT } from "../repository/sources.ts"
import { eventually } from "../support/eventually.ts"
import type { GroupOptions } from "../support/groupFiles.ts"
import { execute } from "../support/processes/program.ts"
import { RuntimeGroup } from "../support/processes/runtimeGroup.ts"
import { BroadcastClient } from "../support/sockets/broadcastGroup.ts"

const CLIENT = join(ROOT, "tmp/bin/tlsClient")

beforeAll(() => {
  // With the settings of the Connect conformance runner, Go reuses its build of the library.
  const flags = ["-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", "-buildvcs=false"]
  execFileSync("go", ["build", ...flags, "-o", CLIENT, "main.go"], {
    cwd: join(import.meta.dirname, "attacks/tlsClient"),
    env: { ...process.env, CGO_ENABLED: "0" }
  })
})

const attack = async (group: RuntimeGroup, name: string) => {
  const output = await execute(CLIENT, [group.address(1), group.keyFile("client"), name])
  return JSON.parse(output) as { readonly address: string }
}

const TOO_LARGE = "the TLS handshake is too large"
const FOREIGN = "the peer must present only the certificate of a host key"
const FORGED = "a TLS record was forged, replayed or damaged"

/**
 * The attacks on each node, with the problems that it must log. A node logs only ten lines in ten
 * seconds, and does not repeat a problem, so one node cannot take all attacks.
 */
const ROUNDS: ReadonlyArray<[string, GroupOptions, Record<string, string>]> = [
  [
    "strangers and forged records",
    {},
    {
      "an unlisted key": "unauthenticated: unauthorized key",
      "a member's certificate without its private key":
        "the peer does not hold the private key of its certificate",
      "session resumption": "the peer presented no certificate, and TLS sessions are never resumed",
      "a chain of 80 certificates": TOO_LARGE,
      "a certificate that OpenSSL must not parse": FOREIGN,
      "a forged record": FORGED
    }
  ],
  [
    "other versions, key exchanges and protocols",
    {},
    {
      "TLS 1.2": "the peer does not support TLS 1.3",
      "an expensive key exchange": "the peer supports neither X25519MLKEM768 nor X25519",
      "no ALPN": "the peer did not select the TLS protocol quorate/1",
      "another protocol's ALPN": "the peer does not support the TLS protocol quorate/1",
      "a ClientHello of 3.5 KiB": TOO_LARGE
    }
  ],
  [
    "forgeries even if it admits any client",
    { clients: "any" },
    {
      "a small-order key": "insecure host key: it has a small order, so anyone can use it",
      "a chain of 2 certificates": FOREIGN,
      "a replayed record": FORGED,
      "a truncated record": "truncated TLS record"
    }
  ]
]

describe("a node on Node.js", () => {
  it("accepts a listed key, and offers no certificate compression", async () => {
    const group = await RuntimeGroup.on(["Node.js"], { f: 0 })
    // OpenSSL loses parts of its trace if it writes to a pipe.
    group.within = ["sh", "-c", 'exec "$0" --trace-tls "$@" 2>trace']
    await group.start(1)
    expect(await attack(group, "none")).toMatchObject({ accepted: true })
    // A compressed chain would evade the limits on the bytes of a handshake.
    const trace = readFileSync(join(group.folder, "trace"), "utf8")
    const [request] = /CertificateRequest, .*?TLS Record/s.exec(trace)!
    expect(request.match(/(?<=extension_type=)\w+/g)).toEqual(["signature_algorithms"])
  })
})

describe.each(["Node.js", "Bun"] as const)("a node on %s", (runtime) => {
  it.each(ROUNDS)("refuses %s", async (_, options, attacks) => {
    const group = await RuntimeGroup.on([runtime], { f: 0, ...options })
    await group.start(1)
    const node = group.program(1)
    for (const [name, problem] of Object.entries(attacks)) {
      const { address, ...result } = await attack(group, name)
      expect(result, name).toEqual({
        // Records are attacked on a link that is already open. The client waits until it closes.
        accepted: name.endsWith("record"),
        // Bun issues no ticket at all.
        offeredTicket: name === "session resumption" && runtime !== "Bun",
        resumed: false
      })
      await eventually(() => expect(node.stderr, name).toContain(`${address}: ${problem}`))
      expect(await new BroadcastClient(group.groupFile).call(name)).toBe(name)
    }
  })
})
