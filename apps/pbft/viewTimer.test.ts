import { describe, expect, it } from "vitest"
import { advanceTimer, hasExpired, STABLE_TICKS, startTimer, type ViewTimer } from "./viewTimer.ts"

const MIB = 2 ** 20
const pending = (call?: number, bytes = 0, endedBytes = 0) => ({
  nextBatch: call === undefined ? [] : [call],
  calls: {
    get: (it: number) => (it === call ? { bytes: 1 } : undefined),
    oldest: undefined,
    bytes,
    endedBytes
  }
})
const IDLE = {
  active: true,
  isLastPrimaryConnected: true,
  unseenBytes: 0,
  bytesPerTick: MIB / 4,
  tickMs: 250,
  primary: 1,
  arrivedBytes: 0,
  isSending: false,
  ...pending()
}

/** Advances the timer by `ticks` in its current view, with `call` as the only open call. */
const advanced = (timer: ViewTimer, ticks: number, call?: number): ViewTimer => {
  const { view, active } = timer
  const seen = { ...IDLE, view, active, ...pending(call) }
  return Array.from({ length: ticks }).reduce<ViewTimer>((it) => advanceTimer(it, seen), timer)
}
const SLOWEST = startTimer(9, true, 6)

describe("the view-change timer", () => {
  it.each([
    [0, 2],
    [1, 4],
    [6, 128]
  ])("with backoff %i expires when a call has waited for %i ticks", (backoff, ticks) => {
    const waiting = advanced(startTimer(9, true, backoff), ticks, 1)
    expect(hasExpired(waiting, true)).toBe(false)
    expect(hasExpired(advanced(waiting, 1, 1), true)).toBe(true)
  })

  it("expires after the base timeout if the primary is disconnected", () => {
    expect(hasExpired(advanced(SLOWEST, 2, 1), false)).toBe(false)
    expect(hasExpired(advanced(SLOWEST, 3, 1), false)).toBe(true)
  })

  it.each([
    ["is silent", 0, 2],
    ["sends at half of the minimum rate", 15_625, 3],
    ["sends at the minimum rate", 31_250, 40 + 2],
    ["sends much faster", 10 * MIB, 1 + 2]
  ])("expires although a primary that %s serves no call", (_, bytesPerTick, ticks) => {
    let timer = advanced(startTimer(0, true), 1, 1)
    while (!hasExpired(timer, true)) {
      const arrivedBytes = (timer.elapsed + 1) * bytesPerTick
      timer = advanceTimer(timer, { ...IDLE, view: 0, ...pending(1), arrivedBytes })
    }
    expect(timer.elapsed).toBe(ticks)
  })

  it("doubles once when a replica skips many views, up to its limit", () => {
    const seen = { ...IDLE, view: 50 }
    expect(advanceTimer(startTimer(0, true), seen).backoff).toBe(1)
    expect(advanceTimer(SLOWEST, seen).backoff).toBe(6)
  })

  it("returns to the base timeout after one stable period, even without calls", () => {
    expect(advanced(SLOWEST, STABLE_TICKS - 1).backoff).toBe(6)
    expect(advanced(SLOWEST, STABLE_TICKS).backoff).toBe(0)
  })

  it("keeps the timeout that recent calls needed", () => {
    const served = advanced(advanced(SLOWEST, 4, 1), STABLE_TICKS - 4)
    expect(served.backoff).toBe(2)
    expect(advanced(served, STABLE_TICKS).backoff).toBe(0)
  })

  it("drops the backoff of a primary only if it has served calls and then disconnected", () => {
    const served = advanced(advanced(SLOWEST, 4, 1), STABLE_TICKS - 4)
    const neverServed = advanced(startTimer(9, true, 2), 2 * STABLE_TICKS, 1)
    const nextBackoff = (timer: ViewTimer, isLastPrimaryConnected: boolean): number =>
      advanceTimer(timer, { ...IDLE, view: 10, isLastPrimaryConnected }).backoff
    expect(nextBackoff(served, false)).toBe(1)
    expect(nextBackoff(served, true)).toBe(3)
    expect(nextBackoff(neverServed, false)).toBe(3)
  })

  it("keeps its backoff in a view that has not begun only while a call is waiting", () => {
    expect(advanced(startTimer(9, false, 6), 100, 1).backoff).toBe(6)
    expect(advanced(startTimer(9, false, 6), STABLE_TICKS).backoff).toBe(0)
  })

  it.each([
    ["small calls, however many it serves", 1_000, MIB, 2],
    ["one large request that does not arrive", MIB, 0, 6],
    ["32 MiB, of which it serves nothing", 32 * MIB, 0, 6],
    ["32 MiB, of which it serves 1 MiB per tick", 32 * MIB, MIB, 37],
    ["32 MiB, which it serves at once", 32 * MIB, 32 * MIB, 6]
  ])("replaces a primary that censors a call beside %s", (_, bytes, perTick, expected) => {
    // Other clients keep `bytes` pending.
    let [timer, ticks] = [startTimer(0, true), -1]
    while (!hasExpired(timer, true))
      timer = advanceTimer(timer, { ...IDLE, view: 0, ...pending(1, bytes, ++ticks * perTick) })
    expect(ticks).toBe(expected)
  })

  it("replaces a primary that censors a call while it serves a colluding client", () => {
    let [timer, ticks] = [startTimer(0, true), -1]
    while (!hasExpired(timer, true)) {
      const unseenBytes = (++ticks * MIB) / 4
      timer = advanceTimer(timer, { ...IDLE, view: 0, ...pending(1, 1, unseenBytes), unseenBytes })
    }
    expect(ticks).toBe(18)
  })

  it("replaces a primary that withholds a large call after two allowances", () => {
    const calls = { get: () => ({ bytes: MIB }), oldest: undefined, bytes: MIB, endedBytes: 0 }
    const countTicks = (isLastPrimaryConnected: boolean): number => {
      const seen = { ...IDLE, view: 0, nextBatch: [1], calls, isLastPrimaryConnected }
      let [timer, ticks] = [startTimer(0, true), -1]
      for (; !hasExpired(timer, true); ticks++) timer = advanceTimer(timer, seen)
      return ticks
    }
    expect([countTicks(true), countTicks(false)]).toEqual([10, 2])
  })

  it("stops counting while the primary is not to blame", () => {
    const seen = { ...IDLE, view: 9, ...pending(1), nextBatch: [] }
    expect(advanceTimer(advanced(SLOWEST, 100, 1), seen).waited).toBe(0)
  })
})
