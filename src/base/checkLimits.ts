/**
 * Checks that a set of limits is consistent. Users can override each limit separately, but many
 * limits depend on each other. For example, if `batchBytesMax` were below `bodyBytesMax`, a message
 * of a valid size might not fit in any frame.
 */
import { assert } from "./assert.ts"
import { getPortConnectionsMax, LIMITS, type Limits, REPLY_CACHE_LIMITS } from "./limits.ts"

/** Returns whether each constraint holds, keyed by the message that reports its violation. */
const evaluateConstraints = (l: Limits): { readonly [constraint: string]: boolean } => {
  return {
    "each minimum retry, redial and penalty delay must be at most its maximum":
      l.retryMsMin <= l.retryMsMax &&
      l.redialMsMin <= l.redialMsMax &&
      l.penaltyMsMin <= l.penaltyMsMax,
    "windowCalls must fit in the reply cache": l.windowCalls <= REPLY_CACHE_LIMITS.callsMax,
    "epochLingerMs must exceed retryMsMax, so that a retry still finds its epoch":
      l.epochLingerMs > l.retryMsMax,
    "peerInFlightBytesMax must fit the largest phase message":
      l.peerInFlightBytesMax >= l.bodyBytesMax,
    "sentLogBytesMax must be at least twice peerInFlightBytesMax":
      l.sentLogBytesMax >= 2 * l.peerInFlightBytesMax,
    "earlyVotesMax must allow an early vote for each of windowCalls calls":
      l.earlyVotesMax >= l.windowCalls,
    "batchBytesMax must fit the largest message and its header":
      l.batchBytesMax > l.bodyBytesMax + 1024,
    "batchBytesMax must fit a fragment and its header": l.batchBytesMax >= l.fragmentBytes + 1024,
    "batchBytesTarget must be at most batchBytesMax": l.batchBytesTarget <= l.batchBytesMax,
    "a quarter of creditBytes, the unit of a grant, must fit a batch and a fragment":
      l.creditBytes >= 4 * (l.batchBytesTarget + l.fragmentBytes),
    "three quarters of creditBytes, the minimum after a late grant, must fit the largest message":
      3 * l.creditBytes >= 4 * (l.bodyBytesMax + 1024),
    "linkQueueBytesMax must be large enough that replies alone cannot overflow it":
      l.linkQueueBytesMax >= 2 * l.creditBytes + l.bodyBytesMax,
    "linkQueueBytesMax must be large enough that phase messages alone cannot overflow it":
      l.linkQueueBytesMax >= l.peerInFlightBytesMax + 2 * l.batchBytesMax,
    "silenceMsMax must be at least twice each keep-alive interval":
      l.silenceMsMax >= 2 * Math.max(l.keepAliveMs, l.unaryKeepAliveMs),
    "linkAgeMsMax must leave time to redial after linkRenewMs":
      l.linkAgeMsMax >= l.linkRenewMs + l.redialMsMax,
    "connectionsPerAddressMax must be at most half of the port's connection limit":
      l.connectionsPerAddressMax <= getPortConnectionsMax(l) / 2,
    "handshakesOpenPerAddressMax must be at most half of handshakesOpenMax":
      l.handshakesOpenMax >= 2 * l.handshakesOpenPerAddressMax,
    "handshakesOpenPerConnectionMax must be at most handshakesOpenPerAddressMax":
      l.handshakesOpenPerConnectionMax <= l.handshakesOpenPerAddressMax,
    "addressesMax must exceed the port's connection limit":
      l.addressesMax > getPortConnectionsMax(l),
    "inboxMax must be at least drainInputsMax": l.inboxMax >= l.drainInputsMax,
    "shutdownMs must be less than 2 seconds": l.shutdownMs < 2_000,
    "logBytesMax must fit four segments, so that checkpoints start early enough":
      l.logBytesMax >= 4 * l.logSegmentBytes,
    "logSegmentBytes must be at least twice batchBytesMax":
      l.logSegmentBytes >= 2 * l.batchBytesMax,
    "logSegmentBytes must be at least four times logPartBytes":
      l.logSegmentBytes >= 4 * l.logPartBytes,
    "fetchRangeBytes must be at least fetchChunkBytes": l.fetchRangeBytes >= l.fetchChunkBytes,
    "fetchStallMs must exceed fetchTimeoutMs, so that a fetch tolerates an unresponsive node":
      l.fetchStallMs > l.fetchTimeoutMs
  }
}

/** Returns the message of the first constraint that the limits violate, if any. */
export const findViolatedConstraint = (limits: Limits): string | undefined =>
  Object.entries(evaluateConstraints(limits)).find(([, holds]) => !holds)?.[0]

/** @throws InvariantError if the limits violate a constraint */
export const checkLimits = (limits: Limits): void => {
  const violated = findViolatedConstraint(limits)
  assert(violated === undefined, violated ?? "")
}
checkLimits(LIMITS)
