/** Tests the charts. test/docs/benchmarksPage.test.ts also draws those of the benchmarks page. */

import { expect, it } from "vitest"
import { computeCurves } from "./curves.ts"
import { drawPlots } from "./drawPlots.ts"

const listTexts = (svg: string) =>
  Array.from(svg.matchAll(/>([^<>]+)<\/text>/g), ([, text]) => text)
/** Returns the horizontal position of a label. */
const getLabelX = (svg: string, text: string): number =>
  Number(new RegExp(`translate\\(([\\d.]+) [^>]*>${text}</text>`).exec(svg)![1])

it("computeCurves merges runs with the same x into a median and a confidence interval", () => {
  const runs = [3000, 1000, 2000].flatMap((p50Us) => [
    { name: "a", nodes: 4, p50Us },
    { name: "b", nodes: 4, p50Us: 2 * p50Us }
  ])
  expect([...computeCurves({ runs, x: "nodes", y: "p50Us", curves: "name" })]).toMatchObject([
    ["a", [{ x: 4, y: { median: 2, low: 1, high: 3 } }]],
    ["b", [{ x: 4, y: { median: 4, low: 2, high: 6 } }]]
  ])
})

it("computeCurves groups runs by the points field when x is itself measured", () => {
  const runs = [90, 100, 110].map((opsPerSec) => ({ inflight: 8, opsPerSec, p50Us: 1000 }))
  const curves = computeCurves({ runs, x: "opsPerSec", y: "p50Us", points: "inflight" })
  expect(curves.get("")).toMatchObject([{ x: 100 }])
})

it("drawPlots spaces numeric ticks to scale and labels a logarithmic axis", () => {
  const draw = (...nodes: ReadonlyArray<number>) =>
    drawPlots([
      { runs: nodes.map((it) => ({ nodes: it, p50Us: 500 })), x: "nodes", y: "p50Us" }
    ])[0]!
  const steps = (svg: string, ...[a, b, c]: readonly [string, string, string]) =>
    (getLabelX(svg, c) - getLabelX(svg, b)) / (getLabelX(svg, b) - getLabelX(svg, a))
  const [linear, wide] = [draw(4, 7, 16), draw(4, 40, 400)]
  expect(listTexts(linear)).toEqual(expect.arrayContaining(["Nodes", "Median latency (ms)"]))
  expect(steps(linear, "4", "7", "16")).toBeCloseTo(3)
  expect(listTexts(wide)).toContain("Nodes, log scale")
  expect(steps(wide, "4", "40", "400")).toBeCloseTo(1)
})

it("drawPlots rejects an unknown field and lists the available fields", () => {
  expect(() => drawPlots([{ runs: [{ nodes: 4, p50Us: 1 }], x: "nodes", y: "p50" }])).toThrow(
    'unknown field "p50" in a run: expected one of nodes, p50Us'
  )
})

it("drawPlots gives a field one scale in all panels, and on both axes", () => {
  const byNodes = (opsPerSec: number) => ({
    runs: [{ nodes: 4, opsPerSec }],
    x: "nodes",
    y: "opsPerSec"
  })
  const runs = [{ load: 1, opsPerSec: 300, p50Us: 7_000 }]
  const latency = { runs, x: "opsPerSec", y: "p50Us", points: "load" }
  for (const svg of drawPlots([byNodes(10), byNodes(20_000), byNodes(0), latency]))
    expect(listTexts(svg)).toEqual(
      expect.arrayContaining(["Throughput (ops/s), log scale", "0", "10", "100", "1K", "10K"])
    )
})

it("drawPlots fits a column at 8 points, and distinguishes curves without color", () => {
  const runs = ["a", "b", "c", "d"].flatMap((name) => [4, 7].map((nodes) => ({ name, nodes })))
  const [svg] = drawPlots([{ runs, x: "nodes", y: "nodes", curves: "name" }])
  expect(svg).toMatch(/^<svg width="3.33in" [^>]*viewBox="0 0 360 /)
  expect(new Set(svg!.match(/\d+(?=px)/g))).toEqual(new Set(["12"]))
  expect(new Set(svg!.match(/stroke-dasharray="[^"]+"/g)).size).toBe(3)
})

it("drawPlots gives the throughput over time the scale of the results", () => {
  const result = { runs: [{ nodes: 4, opsPerSec: 100 }], x: "nodes", y: "opsPerSec" }
  const runs = [0.1, 600].map((currentPerSec, second) => ({ second, currentPerSec }))
  for (const svg of drawPlots([result, { runs, x: "second", y: "currentPerSec" }]))
    expect(listTexts(svg)).toEqual(expect.arrayContaining(["Throughput (ops/s)", "0", "600"]))
})
