/**
 * Scheduled commands. Their due times are computed from the replicated state rather than kept in
 * timers, so they survive restarts and failover, and they follow every change to the state.
 */
import { encodeState, formatThrown } from "./internal/pure.ts"
import type { ServiceReplica } from "./replica.ts"
import type { DueTime, Program, Schedules } from "./versions.ts"

/** Ignores invalid dates, so that one of them cannot hide the other times. */
const getEarliest = (due: DueTime): number =>
  (Array.isArray(due) ? due : [due]).reduce(
    (first: number, at) => (Number.isNaN(Number(at)) ? first : Math.min(first, Number(at))),
    Number.POSITIVE_INFINITY
  )

/**
 * Makes scheduled commands no-ops unless they are due. Several replicas may call a command for the
 * same due time, and the later calls must do nothing once the first call has done the work.
 */
export const guardScheduled = <State>(
  commands: Program<State>["commands"],
  schedules: Schedules<State>
): Program<State>["commands"] => ({
  ...commands,
  ...Object.fromEntries(
    Object.entries(schedules).map(([name, dueMs]) => {
      const command = commands[name]!
      const run = (state: State, input: unknown) =>
        getEarliest(dueMs(state)) <= Date.now() ? command(state, input) : undefined
      return [name, Object.assign(run, command, { wrapped: command })]
    })
  )
})

interface DueCommand {
  readonly name: string
  readonly atMs: number
}

/** Returns the commands that have a due time, earliest first. */
export const getDueCommands = <State>(
  schedules: Schedules<State>,
  state: State
): ReadonlyArray<DueCommand> =>
  Object.entries(schedules)
    .map(([name, dueMs]) => ({ name, atMs: getEarliest(dueMs(state)) }))
    .filter(({ atMs }) => atMs < Number.POSITIVE_INFINITY)
    .sort((a, b) => a.atMs - b.atMs)

/** Returns whether the program or any previous version schedules a command. */
export const hasSchedules = ({ scheduled = {}, previous }: Program<any>): boolean =>
  Object.keys(scheduled).length > 0 || (previous !== undefined && hasSchedules(previous))

const NO_INPUT = { input: encodeState(undefined), isValidated: true }

/** The interval at which a command is called again if it is still due after it ran. */
const RETRY_MS = 1_000

/**
 * Calls the active version's scheduled commands as they become due, whenever this replica is the
 * leader. A command that keeps failing does not starve the other commands.
 */
export const runScheduler = async <State>(
  replica: ServiceReplica<State>,
  signal: AbortSignal,
  warn: (line: string) => void
): Promise<void> => {
  /** The ID of each command's most recent call. */
  const lastCallIds = new Map<string, string>()
  while (!signal.aborted) {
    let dues: ReadonlyArray<DueCommand> = []
    try {
      const { scheduled = {} } = replica.activeProgram
      if (replica.isLeader) dues = getDueCommands(scheduled, replica.state)
    } catch (error) {
      warn(`failed to evaluate "scheduled": ${formatThrown(error)}`)
    }
    const nowMs = replica.now
    const due = dues
      // Successive leaders derive the same ID, so the group executes the call once. The ID changes
      // every `RETRY_MS`, so a command that stays due runs again.
      .map(({ name, atMs }) => {
        return { name, atMs, id: `due ${name} ${atMs} ${Math.floor((nowMs - atMs) / RETRY_MS)}` }
      })
      .find(({ name, atMs, id }) => atMs <= nowMs && lastCallIds.get(name) !== id)
    if (due === undefined) {
      const waits = dues.map(({ atMs }) => Math.abs(atMs - nowMs))
      await replica.waitForApplyWithin(Math.min(RETRY_MS, ...waits))
      continue
    }
    lastCallIds.set(due.name, due.id)
    await replica.call(due.name, NO_INPUT, {}, due.id).catch((error) => {
      if (!signal.aborted) warn(`scheduled command failed: "${due.name}": ${formatThrown(error)}`)
    })
  }
}
