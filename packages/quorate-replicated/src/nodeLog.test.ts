import { expect, it } from "vitest"
import { makeLog } from "./log.ts"
import { makeStatusReporter } from "./nodeLog.ts"

it("makeStatusReporter logs each change once, and ignores a superseded epoch", () => {
  const lines: Array<string> = []
  const at = (level: string) => (_: object, line: string) => void lines.push(`${level} ${line}`)
  const logger = { info: at("info"), warn: at("warn"), error: at("error") }
  const onStatus = makeStatusReporter(makeLog(logger, { service: "seats" }))
  const report = (epoch: number, leader: number) => {
    const addresses = new Map([1, epoch + 1].map((id) => [id, `host:${id}`]))
    onStatus({ epoch, addresses, leader })
  }
  for (const leader of [0, 1, 0, 2]) report(1, leader)
  report(2, 0)
  report(1, 0)
  report(2, 3)
  expect(lines).toEqual([
    "info membership: epoch 1 consists of node 1 (host:1), node 2 (host:2)",
    "info leader change: node 1 (host:1) is the leader",
    "warn leader lost: no leader has been elected; check that a quorum is running",
    "info leader change: node 2 (host:2) replaced node 1",
    "info membership change: added node 3 (host:3); removed node 2 (host:2); " +
      "epoch 2 consists of node 1 (host:1), node 3 (host:3)",
    "info leader change: node 3 (host:3) replaced node 2"
  ])
})
