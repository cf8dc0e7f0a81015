/**
 * Stands in for a node whose epoch has ended.
 *
 * A member or client that missed a membership change keeps trying to open a channel for that epoch
 * to this host. The port in this file rejects each attempt with `epoch_gone` and attaches the
 * current configuration if it is known, so that the caller can catch up.
 */
import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { ChannelPort } from "../../link/channel.ts"
import { checkHello } from "../../link/checkHello.ts"
import {
  type Hello,
  INCARNATION_BYTES,
  LINK_VERSION,
  STORE_ID_BYTES
} from "../../wire/channelHello.ts"

interface EndedEpoch {
  readonly group: string
  readonly self: NodeId
  /** The digest of the ended epoch's configuration, by which callers identify the epoch. */
  readonly digest: Uint8Array
  /** Returns the description of the current epoch, if this host knows it. */
  readonly next: () => Uint8Array | undefined
  /** If disaster recovery ended the epoch, the index from which the group resumed. */
  readonly recoveryIndex?: number | undefined
  /** Returns true if the key belonged to a member. Any client can put a node ID in its hello. */
  readonly wasMember: (key: Uint8Array) => boolean
  /** Called when a member that the recovery excluded reconnects, with its applied index. */
  readonly onMemberReturn: (member: NodeId, applied: number) => void
}

export const makeEndedEpochPort = (ended: EndedEpoch): ChannelPort => {
  const { group, self, digest, next, recoveryIndex, wasMember, onMemberReturn } = ended
  const hello: Hello = {
    version: LINK_VERSION,
    group,
    groupDigest: digest,
    node: self,
    clientKey: NO_BYTES,
    storeId: new Uint8Array(STORE_ID_BYTES),
    incarnation: new Uint8Array(INCARNATION_BYTES),
    expiryWatermarkMs: 0,
    receivedSequence: 0,
    clockMs: 0
  }
  return {
    hello: () => hello,
    check: (peerHello, { session }) => {
      if (!bytesEqual(peerHello.groupDigest, digest)) return checkHello(hello, peerHello)
      const nextEpoch = next()
      const resumed = `node ${self} was recovered from index ${recoveryIndex}`
      const recovered = recoveryIndex !== undefined
      const detail = recovered ? resumed : `epoch has ended on node ${self}`
      const key = session?.auth?.peerKey
      const isMember = peerHello.node !== 0 && (key === undefined || wasMember(key))
      if (recovered && isMember) onMemberReturn(peerHello.node, peerHello.applied ?? 0)
      return { code: "epoch_gone", detail, recovered, ...(nextEpoch && { nextEpoch }) }
    },
    onOpen: () => {},
    receive: () => {},
    onClose: () => {}
  }
}
