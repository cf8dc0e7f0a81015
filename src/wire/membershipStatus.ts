/** The requests and replies with which nodes poll each other during a membership change. */
import { create, equals, type MessageInitShape } from "@bufbuild/protobuf"
import {
  type MembershipStatus,
  MembershipStatusSchema,
  type StateInfo,
  StateInfoSchema,
  type StatusRequest,
  StatusRequestSchema
} from "../../gen/quorate/v1/membership_pb.ts"

export type { MembershipStatus, StateInfo, StatusRequest }

export const makeStatusRequest = (fields: MessageInitShape<typeof StatusRequestSchema>) =>
  create(StatusRequestSchema, fields)

export const makeMembershipStatus = (fields: MessageInitShape<typeof MembershipStatusSchema>) =>
  create(MembershipStatusSchema, fields)

export const makeStateInfo = (fields: MessageInitShape<typeof StateInfoSchema>) =>
  create(StateInfoSchema, fields)

/** Returns true if two lists describe the same snapshots. */
export const isSameState = (a: ReadonlyArray<StateInfo>, b: ReadonlyArray<StateInfo>): boolean =>
  a.length === b.length && a.every((info, at) => equals(StateInfoSchema, info, b[at]!))
