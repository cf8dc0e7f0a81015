import { describe, expect, it } from "vitest"
import { parseExposition } from "../../test/support/telemetry/prometheusParser.ts"
import { Histogram, type Metric, mergeMetrics } from "./metrics.ts"
import { formatPrometheus } from "./prometheusText.ts"
import { Metrics } from "./registry.ts"

const counter = (value: number, labels = {}): Metric => ({
  name: "a_total",
  help: "A.",
  type: "counter",
  samples: [{ labels, value }]
})

describe("Histogram", () => {
  it("counts a value in the first bucket whose upper bound is at least that value", () => {
    const histogram = new Histogram([1, 10])
    for (const value of [0, 1, 1.5, 10, 11, 1000]) histogram.add(value)
    expect(histogram.read({})).toEqual({
      labels: {},
      bounds: [1, 10],
      counts: [2, 2, 2],
      sum: 1023.5
    })
  })
})

describe("metrics", () => {
  it("mergeMetrics merges by name and sums samples with the same labels", () => {
    const histogram = new Histogram([1])
    histogram.add(3)
    const timed: Metric = {
      name: "t_seconds",
      help: "T.",
      type: "histogram",
      samples: [histogram.read({ x: "1" }), histogram.read({ x: "1" })]
    }
    const merged = mergeMetrics([timed, counter(1), counter(2), counter(5, { node: "1" })])
    expect(merged.map(({ name }) => name)).toEqual(["a_total", "t_seconds"])
    expect(merged[0]!.samples).toEqual([
      { labels: {}, value: 3 },
      { labels: { node: "1" }, value: 5 }
    ])
    expect(merged[1]!.samples).toEqual([
      { labels: { x: "1" }, bounds: [1], counts: [0, 2], sum: 6 }
    ])
  })

  it("mergeMetrics takes the earliest value of a timestamp gauge instead of the sum", () => {
    const until = (value: number): Metric => ({
      name: "a_timestamp_seconds",
      help: "A.",
      type: "gauge",
      samples: [{ labels: {}, value }]
    })
    const [merged] = mergeMetrics([until(2), until(1), until(3)])
    expect(merged!.samples).toEqual([{ labels: {}, value: 1 }])
  })

  it("Metrics stops reporting a source once it is removed", () => {
    const metrics = new Metrics()
    const leave = metrics.add(() => [counter(1)])
    metrics.add(() => [counter(2)])
    expect(metrics.read()[0]!.samples).toEqual([{ labels: {}, value: 3 }])
    leave()
    expect(metrics.read()[0]!.samples).toEqual([{ labels: {}, value: 2 }])
  })

  it("formatPrometheus produces output that a strict parser accepts", () => {
    const histogram = new Histogram([0.5, 2])
    for (const value of [0.1, 1, 3]) histogram.add(value)
    const strange = 'a "quoted" \\ text\nof two lines, {a="b"}'
    const text = formatPrometheus([
      counter(1e21, { strange }),
      { name: "g", help: `h\n${strange}`, type: "gauge", samples: [] },
      { name: "t", help: "T.", type: "histogram", samples: [histogram.read({ m: "x" })] }
    ])
    const read = parseExposition(text)
    expect([...read.keys()]).toEqual(["a_total", "g", "t"])
    expect([...read.get("a_total")!.series.values()]).toEqual([1e21])
    expect(Object.fromEntries(read.get("t")!.series)).toEqual({
      't_bucket{m="x",le="0.5"}': 1,
      't_bucket{m="x",le="2"}': 2,
      't_bucket{m="x",le="+Inf"}': 3,
      't_sum{m="x"}': 4.1,
      't_count{m="x"}': 3
    })
  })
})

describe("parseExposition", () => {
  const timed = "# HELP h H.\n# TYPE h histogram\n"
  const head = "# HELP a_total A.\n# TYPE a_total counter\n"
  it.each([
    `${head}a_total 1`,
    `${head}a_total 1\na_total 2\n`,
    `${head}a_total{x="1",x="2"} 1\n`,
    `${head}a_total{x="\n"} 1\n`,
    `${head}a_total one\n`,
    `${head}a_total -1\n`,
    `${head}b_total 1\n`,
    "a_total 1\n",
    `${head}${head}`,
    "# HELP a A.\n# TYPE a counter\n",
    `${timed}h_bucket{le="1"} 2\nh_bucket{le="+Inf"} 1\nh_sum 1\nh_count 1\n`,
    `${timed}h_bucket{le="1"} 2\nh_sum 1\nh_count 2\n`
  ])("rejects %j", (text) => {
    expect(() => parseExposition(text)).toThrow()
  })
})
