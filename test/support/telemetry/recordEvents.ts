import type { ReplicaDecorator } from "../../../src/testing/internal.ts"

/** Collects the incidents that simulated nodes report, each as "EVENT PEER". */
export const recordEvents = () => {
  const events: Array<{ readonly by: number; readonly text: string }> = []
  const decorate: ReplicaDecorator = {
    ports: (ports, by) => ({
      ...ports,
      report: (type, detail, about) => {
        const event = type === "equivocation" ? type : about?.event
        if (event !== undefined) events.push({ by, text: `${event} ${about?.peer}` })
        ports.report(type, detail, about)
      }
    })
  }
  return { events, decorate }
}
