/** Checks that PBFT reports the built-in attacks and accuses only the attacker. */
import { describe, expect, it } from "vitest"
import { ATTACKS } from "../../../apps/pbft/cli/attacks.ts"
import { recordEvents } from "../../support/telemetry/recordEvents.ts"
import { runScenario, writer } from "./byzantine.ts"

const underAttack = (name: string, node: number) => {
  const { events, decorate } = recordEvents()
  const clients = [writer("a", 6), writer("b", 6)]
  const { reason, run } = runScenario({ node, attack: ATTACKS[name]!, clients }, {}, decorate)
  expect(reason).toBeUndefined()
  return {
    run,
    events: [...new Set(events.filter(({ by }) => by !== node).map(({ text }) => text))]
  }
}

describe("PBFT under attack", () => {
  it("reports a primary that sends different proposals to different backups", () => {
    const { events } = underAttack("equivocate", 1)
    expect(events.sort()).toEqual(["equivocation 1", "view change 1"])
  })

  it("does not accuse the primary when a backup forges its votes", () => {
    expect(underAttack("forge", 4).events).toEqual([])
  })

  it("names and bans a backup that floods duplicates, at every correct replica", () => {
    const { events, run } = underAttack("flood", 4)
    expect(events).toEqual(["peer disconnected 4"])
    expect(run.nodes.map(({ banned }) => [...new Set(banned)])).toEqual([[4], [4], [4], []])
  })
})
