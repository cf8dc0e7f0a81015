/**
 * Practical Byzantine fault tolerance. Signatures prove what a view change shows; all other
 * messages rely on encrypted links.
 * @source Castro and Liskov, Practical Byzantine fault tolerance, OSDI 1999; (4.3) is one of its
 * sections
 */
import type { DescMessage } from "@bufbuild/protobuf"
import { Application } from "quorate"
import { Pbft, RecordSchema } from "../../gen/pbft/v1/pbft_quorate.ts"
import { checkpoint, download, installed, offered, snapshotTaken, WINDOW } from "./checkpoints.ts"
import {
  commit,
  decline,
  give,
  prePrepare,
  prepare,
  propose,
  read,
  relay,
  submit,
  want
} from "./ordering.ts"
import { checkGroup, evolve, initial, initialVolatile, primaryOf } from "./state.ts"
import { booted, look, newView, suspect, viewChange } from "./viewChange.ts"

export { Pbft }

export interface PbftOptions {
  /**
   * The interval, in milliseconds, at which a replica checks for late calls and for missing state.
   * A replica suspects the primary once a call has waited for two to three intervals. That timeout
   * doubles with each view change, and is reset at most 16 intervals after the last late call.
   *
   * @defaultValue 250
   */
  readonly lookMs?: number
}

/** @param application what the group replicates */
export const pbft = <State, Op extends DescMessage, Res extends DescMessage>(
  application: Application.Application<State, Op, Res>,
  { lookMs = 250 }: PbftOptions = {}
) =>
  Pbft.protocol(
    {
      state: initial,
      volatile: initialVolatile,
      record: RecordSchema,
      evolve,
      checkGroup,
      lanes: {
        slots: { window: WINDOW, rounds: "latest", finishBelow: true },
        checkpoints: { rounds: "latest" },
        suspicions: { rounds: "latest" },
        views: { rounds: "latest" },
        relays: { rounds: "latest" }
      },
      application: Application.hosted(application),
      timers: { look: look(lookMs) },
      leader: ({ state, system }) => (state.active ? primaryOf(state.view, system) : 0),
      booted: booted(lookMs),
      turnEnd: propose(application),
      snapshotTaken,
      installed
    },
    {
      submit: submit(application),
      read: read(application),
      status: ({ state, system, lanes, reply }) =>
        reply({
          view: state.view,
          primary: primaryOf(state.view, system),
          active: state.active,
          applied: lanes.slots.applied,
          stable: state.stable?.round ?? 0
        }),
      offered,
      download,
      prePrepare: prePrepare(application),
      prepare: prepare(application),
      decline,
      commit,
      want,
      give,
      checkpoint,
      relay,
      suspect,
      viewChange,
      newView
    }
  )
