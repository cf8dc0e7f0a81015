import { expect, it } from "vitest"
import { readSites } from "../../bench/harness/sites.ts"
import { checkSites, WanPath } from "../../src/testing/simulator/network/sites.ts"

const world = readSites("bench/world.json")

const near = {
  names: ["here", "there"],
  roundTripMs: [
    [0, 100],
    [100, 0]
  ]
}
const arrives = () => 0
const isLost = (below: number) => below - 1

it("WanPath delays bytes by half a round trip plus their transmission time", () => {
  expect(new WanPath(near, 0, 1).send(1e9, 7, arrives)).toBe(57)
  const slow = new WanPath({ ...near, mbitPerSec: 1 }, 0, 1)
  expect(slow.send(1250, 7, arrives)).toBe(67)
  expect(slow.send(1250, 7, arrives)).toBe(77)
  expect(slow.send(0, 100, arrives)).toBe(150)
})

it("WanPath delays a lost packet by one round trip, with head-of-line blocking", () => {
  const path = new WanPath({ ...near, loss: 0.01 }, 0, 1)
  expect(path.send(1, 0, isLost)).toBe(150)
  expect(path.send(1, 10, arrives)).toBe(150)
  expect(path.send(1, 110, arrives)).toBe(160)
})

it("WanPath applies the loss rate to each packet of a large write", () => {
  const after = (drawn: number) =>
    new WanPath({ ...near, loss: 0.01 }, 0, 1).send(146_000, 0, (below) => drawn * below)
  expect(after(0.99 ** 100 - 0.001)).toBe(50)
  expect(after(0.99 ** 100 + 0.001)).toBe(150)
})

it("checkSites rejects invalid round-trip times, loss rates and bandwidths", () => {
  checkSites(world)
  expect(() => checkSites({ ...world, names: ["Ireland"] })).toThrow("roundTripMs")
  expect(() => checkSites({ names: ["Ireland"] } as never)).toThrow("roundTripMs")
  expect(() => checkSites({ ...world, loss: 1 })).toThrow("loss")
  expect(() => checkSites({ ...world, mbitPerSec: 0 })).toThrow("mbitPerSec")
})
