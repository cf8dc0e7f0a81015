/** A `ProcessGroup` of three replicas of examples/booking. */
import { ServiceCluster } from "./serviceCluster.ts"

interface Booking {
  readonly seat: string
  readonly number: number
}

export class BookingCluster extends ServiceCluster {
  static override make(): Promise<BookingCluster> {
    return new BookingCluster().create({ program: "examples/booking/server.ts" })
  }

  /** Books a seat at a replica. Resolves to `undefined` if the outcome is unknown. */
  async book(id: number, seat: string, user: string): Promise<Booking | "taken" | undefined> {
    const url = `${this.url(id)}/book?seat=${seat}&user=${user}`
    const answer = await fetch(url, { method: "POST" }).catch(() => undefined)
    if (answer?.status === 409) return "taken"
    return answer?.status === 200 ? ((await answer.json()) as Booking) : undefined
  }
  /** Returns the owner of each seat according to a replica, which may be stale. */
  async owners(id: number): Promise<Record<string, string>> {
    const live = await fetch(`${this.url(id)}/seats`)
    const reader = live.body!.getReader()
    let text = ""
    while (!text.includes("\n\n")) text += Buffer.from((await reader.read()).value!).toString()
    await reader.cancel()
    return JSON.parse(text.slice("data: ".length))
  }
}
