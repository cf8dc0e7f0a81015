/** Drives `quorate-kv members` as an operator would. */
import type { Process } from "../core/process.ts"
import type { Run } from "../core/run.ts"

const START_PROMPT = /waiting for node .* --group (\S+)/
const RETRY_PROMPT = /try again after (\d+) seconds/

/**
 * Runs a membership command until it succeeds.
 * @param startNode starts the new or moved node when the command asks for it
 */
export const changeMembers = async (
  run: Run,
  spawnCommand: () => Process,
  startNode?: (groupFile: string) => Promise<void>
): Promise<void> => {
  const command = spawnCommand()
  const prompt = await command.waitForOutput(START_PROMPT).catch(() => undefined)
  const retry = prompt === undefined ? RETRY_PROMPT.exec(command.output) : null
  if (retry !== null) {
    await run.sleep(1_000 * Number(retry[1]))
    return changeMembers(run, spawnCommand, startNode)
  }
  await Promise.all([command.succeeded(), prompt && startNode?.(prompt[1]!)])
}
