/** The picture of a figure. */
import { init, type SeriesOption } from "echarts"
import type { Row } from "./csv.ts"
import type { Figure } from "./list.ts"
import { measured, runsAt } from "./table.ts"

const WIDTH = 360
const HEIGHT = 300
/** Curves differ without colours too: in print, and for people who see fewer of them. */
const STYLES = [
  { color: "#0072b2", symbol: "circle", type: "solid", opacity: 1 },
  { color: "#d55e00", symbol: "emptyRect", type: "dashed", opacity: 0.45 },
  { color: "#009e73", symbol: "triangle", type: "dotted", opacity: 0.7 }
] as const

/** A part of a picture, with axes of its own. */
interface Part {
  readonly title: string
  readonly xAxis: object
  readonly isLogarithmic: boolean
  /** By curve. */
  readonly series: ReadonlyArray<ReadonlyArray<SeriesOption>>
}

/** Small and large values are only both legible on a logarithmic scale. */
const isWide = (values: ReadonlyArray<number>): boolean =>
  Math.min(...values) > 0 && Math.max(...values) > 10 * Math.min(...values)

const named = (label: string, isLogarithmic: boolean): string =>
  isLogarithmic ? `${label}, log scale` : label

/** Numbers stand true to scale, so that slopes mean something. */
const xAxisOf = ({ label, values }: Figure["x"]): object => {
  const numbers = values.filter((value) => typeof value === "number")
  if (numbers.length === 0)
    return { type: "category", name: label, data: values, axisLabel: { interval: 0, fontSize: 11 } }
  const [first, last] = [numbers[0]!, numbers.at(-1)!]
  // No logarithmic scale has it, and the labels of small numbers would touch.
  if (first === 0) return { type: "value", name: label, splitNumber: 3, splitLine: { show: false } }
  const room = (last - first) / 12 || 1
  const scale = isWide(numbers)
    ? { type: "log", min: first / 1.3, max: last * 1.3 }
    : { type: "value", min: first - room, max: last + room }
  return {
    ...scale,
    name: named(label, isWide(numbers)),
    axisLabel: { customValues: numbers },
    axisTick: { customValues: numbers },
    axisLine: { onZero: false },
    splitLine: { show: false }
  }
}

/** Has a part for each measure: medians and intervals. Between regions or such there is no line. */
const partsOf = (
  { x, measures, curves }: Figure,
  rows: ReadonlyArray<Row>
): ReadonlyArray<Part> => {
  const names = Object.keys(curves)
  const isBars = typeof x.values[0] === "string"
  return measures.map((measure) => {
    const points = names.map((name) =>
      x.values.flatMap((value) => {
        const at = measured(runsAt(rows, name, value), measure)
        return at === undefined ? [] : [[value, at.median, at.low, at.high] as const]
      })
    )
    return {
      title: measure.label,
      xAxis: xAxisOf(x),
      isLogarithmic: !isBars && isWide(points.flat().map(([, median]) => median)),
      series: points.map((own, curve): ReadonlyArray<SeriesOption> => {
        const data = own.map((point) => [...point])
        const { opacity } = STYLES[curve]!
        const renderItem = whisker(isBars ? { curve, count: names.length } : undefined)
        return [
          isBars
            ? { type: "bar", data, itemStyle: { opacity }, ...BARS }
            : { type: "line", data, symbolSize: 8 },
          { type: "custom", data, encode: { x: 0, y: [1, 2, 3] }, renderItem, z: 3 }
        ]
      })
    }
  })
}

const BARS = { barGap: "10%", barCategoryGap: "30%" } as const

type Draw = NonNullable<Extract<SeriesOption, { type?: "custom" }>["renderItem"]>
/** Draws an interval. @param bar which of the bars beside each other it belongs to */
const whisker =
  (bar: { readonly curve: number; readonly count: number } | undefined): Draw =>
  (_, api) => {
    const [middle, top] = api.coord([api.value(0), api.value(3)]) as [number, number]
    const [, bottom] = api.coord([api.value(0), api.value(2)]) as [number, number]
    const x = middle + (bar ? api.barLayout({ ...BARS, ...bar })![bar.curve]!.offsetCenter : 0)
    const style = { stroke: bar ? "#000" : (api.visual("color") as string), lineWidth: 1.2 }
    const line = (x1: number, y1: number, x2: number, y2: number) =>
      ({ type: "line", shape: { x1, y1, x2, y2 }, style }) as const
    const ends = [top, bottom].map((y) => line(x - 4, y, x + 4, y))
    return { type: "group", children: [line(x, top, x, bottom), ...ends] }
  }

/** In shorter steps, batches of 64 operations would look like noise. */
const STEP_TENTHS = 5

/** Has a part for each value of x, with a line for each run. */
const timesOf = ({ x, curves }: Figure, rows: ReadonlyArray<Row>): ReadonlyArray<Part> =>
  x.values.map((value) => ({
    title: `throughput (op/s), when ${x.label} ${value}`,
    xAxis: { type: "value", name: "time (s)" },
    isLogarithmic: false,
    series: Object.keys(curves).map((name) =>
      runsAt(rows, name, value).map((run): SeriesOption => {
        const tenths = run["perTenth"]!.split(" ").map(Number)
        const data = Array.from({ length: Math.floor(tenths.length / STEP_TENTHS) }, (_, step) => {
          const counts = tenths.slice(step * STEP_TENTHS, (step + 1) * STEP_TENTHS)
          const seconds = STEP_TENTHS / 10
          return [(step + 0.5) * seconds, counts.reduce((sum, count) => sum + count) / seconds]
        })
        return { type: "line", showSymbol: false, data }
      })
    )
  }))

export const drawFigure = (figure: Figure, rows: ReadonlyArray<Row>): string => {
  const names = Object.keys(figure.curves)
  const parts = figure.overTime === true ? timesOf(figure, rows) : partsOf(figure, rows)
  const chart = init(null, null, {
    renderer: "svg",
    ssr: true,
    width: WIDTH * parts.length,
    height: HEIGHT
  })
  try {
    chart.setOption({
      animation: false,
      backgroundColor: "#fff",
      textStyle: { fontFamily: "sans-serif", color: "#000" },
      legend: { top: 0, itemGap: 30, data: names },
      title: parts.map(({ title, isLogarithmic }, part) => ({
        text: named(title, isLogarithmic),
        left: part * WIDTH + 12,
        top: 28,
        textStyle: { fontSize: 13, fontWeight: "normal" }
      })),
      grid: parts.map((_, part) => ({
        left: part * WIDTH + 64,
        width: WIDTH - 84,
        top: 60,
        bottom: 48
      })),
      xAxis: parts.map(({ xAxis }, gridIndex) => ({
        gridIndex,
        nameLocation: "middle",
        nameGap: 28,
        ...xAxis
      })),
      yAxis: parts.map(({ isLogarithmic }, gridIndex) => ({
        gridIndex,
        type: isLogarithmic ? "log" : "value",
        axisLine: { show: false },
        axisTick: { show: false }
      })),
      series: parts.flatMap(({ series }, part) =>
        series.flatMap((layers, i) => {
          const { color, symbol, type } = STYLES[i]!
          const axes = { name: names[i], xAxisIndex: part, yAxisIndex: part, color }
          const lineStyle = { type, width: figure.overTime === true ? 1 : 2 }
          return layers.map((layer) => ({ symbol, lineStyle, ...axes, ...layer }))
        })
      ) as Array<SeriesOption>
    })
    return chart.renderToSVGString()
  } finally {
    chart.dispose()
  }
}
