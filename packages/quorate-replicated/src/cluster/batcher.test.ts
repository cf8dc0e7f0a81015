import { expect, it } from "vitest"
import { eventually } from "../../../../test/support/eventually.ts"
import { makeBatcher } from "./batcher.ts"

it("makeBatcher combines the parts of one turn into one message if they fit", async () => {
  const sent: Array<ReadonlyArray<number>> = []
  const add = makeBatcher(async (parts: ReadonlyArray<number>) => {
    sent.push(parts)
    return parts.map((part) => 2 * part)
  })
  expect(await Promise.all([1, 2, 3].map((part) => add(part, 1)))).toEqual([2, 4, 6])
  expect(await Promise.all([4, 5, 6].map((part) => add(part, 200_000)))).toEqual([8, 10, 12])
  expect(sent).toEqual([[1, 2, 3], [4], [5], [6]])
})

it("makeBatcher waits at its in-flight limit, and continues after a message fails", async () => {
  const sent: Array<ReadonlyArray<number>> = []
  const first = Promise.withResolvers<ReadonlyArray<string>>()
  const add = makeBatcher((parts: ReadonlyArray<number>) => {
    sent.push(parts)
    return sent.length === 1 ? first.promise : Promise.resolve(parts.map(String))
  }, 1)
  const failing = add(1, 1)
  await eventually(() => expect(sent).toEqual([[1]]))
  const later = [add(2, 1), add(3, 1)]
  await new Promise((go) => setImmediate(go))
  expect(sent).toEqual([[1]])
  first.reject(new Error("the link broke"))
  await expect(failing).rejects.toThrow("the link broke")
  expect(await Promise.all(later)).toEqual(["2", "3"])
  expect(sent).toEqual([[1], [2, 3]])
})
