/**
 * Runs the attacks in test/system/attacks, which a security audit found, and checks that each
 * fails.
 */
import { relative } from "node:path"
import { fileURLToPath } from "node:url"
import { describe, expect, it } from "vitest"
import { ROOT } from "../repository/sources.ts"
import { execute, getSourceArgs, makeTempDir } from "../support/processes/program.ts"

const OPERATOR = new URL("./attacks/operator.ts", import.meta.url)
const SESSION = new URL("./attacks/session.ts", import.meta.url)
const LEDGER = new URL("./attacks/ledger.ts", import.meta.url)
const DIGESTS = new URL("./attacks/digests.ts", import.meta.url)
const HANDSHAKES = new URL("./attacks/handshakes.ts", import.meta.url)
const MEMBER = new URL("./attacks/member.ts", import.meta.url)

/**
 * Runs an attack and returns its report.
 * @param more additional fields for the group file
 */
const attack = async (program: URL, more = {}): Promise<unknown> => {
  const source = getSourceArgs(relative(ROOT, fileURLToPath(program)))
  const args = [...source, makeTempDir(), JSON.stringify(more)]
  const output = await execute(process.execPath, args)
  return JSON.parse(output.trimEnd().split("\n").at(-1)!)
}
/**
 * Allows anonymous clients, so that an attack gets far enough to exercise the defense under test.
 */
const OPEN = { allowAnonymous: true }
const says = (text: string) => expect.stringContaining(text)

const NO_KEY = "an unauthenticated client may not"
const STOLEN = says("aborted: session belongs to a different client")
const UNSIGNED = says("Submit requires a signed request, but this client has no key")

describe("a group under attack", () => {
  it("denies operator rights to a stranger when one node does not list the operators", async () => {
    expect(await attack(OPERATOR, OPEN)).toEqual({
      write: says(`${NO_KEY} write "app/x"`),
      read: says(`${NO_KEY} read "app/x"`),
      grant: says("permission denied: an unauthenticated client is not an operator"),
      stored: "done",
      roles: 1
    })
  })

  it("rejects calls in another client's session, and calls without a key", async () => {
    expect(await attack(SESSION)).toEqual({
      delayed: { thief: STOLEN, victim: "done", owner: "victim" },
      restarted: { thief: STOLEN, victim: "done", owner: "victim, again" },
      stranger: says("anonymous clients are not allowed")
    })
  })

  it("rejects unsigned payments, and a signed payment that another client replays", async () => {
    expect(await attack(LEDGER, OPEN)).toEqual({
      strangers: { ann: UNSIGNED, bob: UNSIGNED, "ann pays bob": UNSIGNED },
      repeated: { thief: STOLEN, victim: "70 tokens", balance: "70 tokens" }
    })
  })

  it("keeps a faulty primary from finding two votes with one signature", async () => {
    const report = { digestBytes: 20, first: "prepared", second: "invalid signature from node 2" }
    expect(await attack(DIGESTS)).toEqual(report)
  })

  it("rate-limits the handshakes on one connection", async () => {
    expect(await attack(HANDSHAKES)).toEqual({ served: "some", refused: [429] })
  })

  it("rejects a client's call that a faulty member relays as a standard client's", async () => {
    const member = says("does not match the key that authenticated the link")
    expect(await attack(MEMBER, OPEN)).toEqual({ member, victim: "100 tokens" })
  })
})
