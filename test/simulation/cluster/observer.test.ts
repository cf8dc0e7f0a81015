import { assert, describe, it } from "vitest"
import { Observer } from "../../src/simulation/observer.ts"
import type { AnyService, ReplicaProcess } from "../../src/simulation/replica.ts"
import { Scheduler, SimProcess } from "../../src/simulation/scheduler.ts"
import { VersionObserver } from "../../src/simulation/versionObserver.ts"

const service = { program: { version: 1 } } as AnyService
const RESET = "reset"

/** Returns the violation that the observer finds in scripted replicas. */
const findViolation = async (
  script: (
    observer: Observer,
    replica: (answers: ReadonlyArray<string>, state?: string) => Promise<ReplicaProcess>
  ) => Promise<unknown>
): Promise<string> => {
  const scheduler = new Scheduler(1)
  const observer = new Observer(scheduler, service, new VersionObserver(scheduler, 1))
  await script(observer, async (answers, state = "") => {
    const node = {
      index: answers.length,
      version: 1,
      state,
      changes: () =>
        answers.map((result, i) =>
          result === RESET ? { index: i + 1 } : { index: i + 1, command: "book", result }
        ),
      states: () => [state],
      whileLeader: async () => {}
    }
    const process = new SimProcess(scheduler, "a replica", 0)
    const running = { service, process, node, halt: assert.fail } as unknown as ReplicaProcess
    observer.watch(running)
    await new Promise(setImmediate)
    return running
  })
  return scheduler.failure ?? "none"
}

describe("the observer of a simulated service", () => {
  const cases: ReadonlyArray<[string, RegExp, Parameters<typeof findViolation>[0]]> = [
    [
      "nothing in a consistent history",
      /^none$/,
      async (observer, replica) => {
        const running = await replica(["ann", "bob"])
        observer.acknowledge("book", "bob", 1, running)
        observer.finish([running, await replica(["ann", "bob"])], () => 2)
      }
    ],
    [
      "nothing if a reset hides one of two equal commands",
      /^none$/,
      async (observer, replica) => {
        const running = await replica([RESET, "ann"])
        for (const after of [0, 1]) observer.acknowledge("book", "ann", after, running)
        observer.finish([running], () => 2)
      }
    ],
    [
      "more acknowledged commands than a reset can hide",
      /^lost command: book → "bob"/,
      async (observer, replica) => {
        const running = await replica([RESET])
        for (const result of ["ann", "bob"]) observer.acknowledge("book", result, 0, running)
        observer.finish([running], () => 2)
      }
    ],
    [
      "two commands at one index",
      /^conflict at index 1: book → "ann"/,
      async (_, replica) => [await replica(["ann"]), await replica(["bob"])]
    ],
    [
      "two states at one index",
      /^conflict at index 0: "a"/,
      async (_, replica) => [await replica([], "a"), await replica([], "b")]
    ],
    [
      "a lost change event",
      /^lost command: a replica is missing index 1/,
      async (observer, replica) => {
        await replica(["ann"])
        observer.finish([await replica([])], () => 1)
      }
    ],
    [
      "an acknowledged command that is ordered before its invocation",
      /^lost command: book → "ann" was not found at indexes 2 to 2/,
      async (observer, replica) => {
        const running = await replica(["ann", "bob"])
        observer.acknowledge("book", "ann", 1, running)
        observer.finish([running], () => 2)
      }
    ],
    [
      "a command that executes twice",
      /^duplicate execution: book executed 2 times for 1 call/,
      async (observer, replica) => observer.finish([await replica(["ann", "ann"])], () => 1)
    ],
    [
      "a stale read",
      /^stale read/,
      async (observer, replica) => observer.read(0, 1, await replica([]))
    ]
  ]

  it.each(cases)("reports %s", async (_, expected, script) => {
    assert.match(await findViolation(script), expected)
  })
})
