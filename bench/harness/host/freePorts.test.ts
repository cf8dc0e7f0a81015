import { expect, it } from "vitest"

it("findFreePorts never returns a port twice, even to callers that share no memory", async () => {
  // Each copy of the module starts at the same block, as two processes can.
  const copies = await Promise.all([1, 2, 3].map((copy) => import(`./freePorts.ts?${copy}`)))
  const calls = [...copies, ...copies].map(({ findFreePorts }) => findFreePorts(40))
  expect(new Set((await Promise.all(calls)).flat()).size).toBe(240)
})
