/** The entry point `quorate/chart`: draws what was measured. It needs the package `echarts`. */
export { type Axis, axisOf, type Panel } from "./curves.ts"
export { drawChart } from "./drawChart.ts"
export { type Interval, intervalOf } from "./statistics.ts"
