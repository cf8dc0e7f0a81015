import { Console } from "node:console"
import { PassThrough } from "node:stream"
import { pino } from "pino"
import { afterEach, describe, expect, it, vi } from "vitest"
import { makeLog, type ServiceLogger } from "./log.ts"

const SOURCE = { service: "booking", replica: 2 }
const spyOnWarnings = () => vi.spyOn(process, "emitWarning").mockImplementation(() => {})

describe("makeLog", () => {
  afterEach(() => void vi.restoreAllMocks())

  it("passes fields, and exceptions with their stacks, to pino", () => {
    const entries: Array<unknown> = []
    const log = makeLog(pino({}, { write: (line) => void entries.push(JSON.parse(line)) }), SOURCE)
    log.info("leader change: 100%s", { leader: 1 })
    log.exception("command threw", new RangeError("no seat"))
    expect(entries).toMatchObject([
      { level: 30, ...SOURCE, leader: 1, msg: "leader change: 100%s" },
      {
        level: 50,
        msg: "command threw",
        err: { type: "RangeError", stack: expect.stringContaining("log.test") }
      }
    ])
  })

  it("passes plain text to a console", () => {
    const output = new PassThrough({ encoding: "utf8" })
    const log = makeLog(new Console(output), SOURCE)
    log.warn("peer unreachable: 100%s", { peer: 1 })
    expect(output.read()).toBe("booking replica 2: peer unreachable: 100%s\n")
    log.exception("command threw", new RangeError("no seat"))
    expect(output.read()).toMatch(/^booking replica 2: command threw\n +RangeError: no seat\n +at /)
  })

  it("emits process warnings by default, and suppresses a repeated line for one minute", () => {
    const emitWarning = spyOnWarnings()
    const now = vi.spyOn(performance, "now")
    const log = makeLog(undefined, SOURCE)
    log.info("leader change")
    const counts = [0, 59_999, 60_000].map((atMs) => {
      now.mockReturnValue(atMs)
      log.warn("peer unreachable")
      return emitWarning.mock.calls.length
    })
    expect(counts).toEqual([1, 1, 2])
  })

  it("falls back to a process warning if the logger throws or rejects", async () => {
    const emitWarning = spyOnWarnings()
    const fail = () => {
      throw new Error("disk full")
    }
    const log = makeLog({ info: fail, warn: async () => fail(), error: fail }, SOURCE)
    log.info("first")
    log.warn("second")
    await Promise.resolve()
    expect(emitWarning.mock.calls.flat()).toEqual([
      expect.stringMatching(/^booking: logger failed \(.*disk full\): first$/),
      expect.stringMatching(/^booking: logger failed \(.*disk full\): second$/)
    ])
  })

  it("rejects a logger that lacks a method", () => {
    const logger = { warn() {}, error() {} } as unknown as ServiceLogger
    expect(() => makeLog(logger, SOURCE)).toThrow('invalid "logger": it has no "info" method')
  })
})
