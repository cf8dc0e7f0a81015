import { assert, describe, it } from "vitest"
import { Observer } from "../../sim/cluster/observer.ts"
import { Scheduler, SimProcess } from "../../sim/cluster/scheduler.ts"

type Script = (observer: Observer, observe: (...entries: Array<string>) => void) => void

/** Returns the violation that the observer finds in a script that follows the state `a, b`. */
const findViolation = (script: Script): string => {
  const scheduler = new Scheduler(1)
  const observer = new Observer(scheduler)
  const observe = (...entries: Array<string>) =>
    observer.observe(new SimProcess(scheduler, "a replica", 0), entries)
  observe("a", "b")
  script(observer, observe)
  return scheduler.failure ?? "none"
}

describe("the observer of a simulated cluster", () => {
  const cases: ReadonlyArray<[string, RegExp, Script]> = [
    [
      "nothing in a consistent history",
      /^none$/,
      (observer, observe) => {
        observe("a")
        observer.acknowledge("b", 2, 1)
        observer.reject("c")
        observer.read(2, 2)
        observe("a", "b", "d")
      }
    ],
    [
      "two entries at one position",
      /^conflict at position 2: "b"/,
      (_, observe) => observe("a", "c")
    ],
    [
      "a write that executes twice",
      /^duplicate execution: "a"/,
      (_, observe) => observe("a", "b", "a")
    ],
    [
      "an acknowledged write that is missing",
      /^lost write: "c"/,
      (it) => it.acknowledge("c", 2, 0)
    ],
    [
      "a write that is ordered before it began",
      /^lost write: "a"/,
      (it) => it.acknowledge("a", 1, 1)
    ],
    ["a failed write that has appeared", /^failed write took effect: "b"/, (it) => it.reject("b")],
    [
      "a failed write that appears later",
      /^failed write took effect: "c"/,
      (observer, observe) => {
        observer.reject("c")
        observe("a", "b", "c")
      }
    ],
    ["a stale read", /^stale read/, (it) => it.read(1, 2)]
  ]

  it.each(cases)("reports %s", (_, expected, script) => {
    assert.match(findViolation(script), expected)
  })
})
