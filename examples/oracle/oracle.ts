import { Context, Effect } from "effect"
import type { HandlerError } from "quorate"
import { OracleService } from "./gen/oracle/v1/oracle_quorate.ts"

/** A node's own source of prices, in cents. */
export class Feed extends Context.Service<
  Feed,
  { readonly price: (symbol: string) => Effect.Effect<number, HandlerError> }
>()("Feed") {}

export const Oracle = OracleService.protocol({
  quote: ({ message, forward }) =>
    Feed.use((feed) => feed.price(message.symbol)).pipe(
      Effect.map((cents) => forward.observe({ cents }))
    ),
  observe: {
    heard: ({ votes, self, system, wait, reply }) => {
      // A reply ends the call on this node, and the other nodes may still need its price.
      if (!votes.all.some(({ from }) => from === self)) return wait
      if (votes.all.length < system.size && !votes.waited(200)) return wait
      // Most nodes of a quorum are correct, so the median lies between two correct prices.
      const prices = votes.all.map(({ message }) => message.cents).sort((a, b) => a - b)
      return reply({ cents: prices[Math.floor(prices.length / 2)]! })
    }
  }
})
