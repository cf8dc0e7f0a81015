/**
 * Makes `Date` show cluster time while a command runs. Commands are synchronous, so no other code
 * observes the replaced global.
 */
let atMs = 0

const getClusterTime = (): number => atMs

/**
 * Stands in for `Date`. It is a proxy rather than a subclass, so that it creates ordinary dates,
 * and so that `instanceof Date` in a command also holds for dates that were created elsewhere.
 */
const ClusterDate: DateConstructor = new Proxy(Date, {
  construct: (target, args, newTarget) => {
    const dateClass = newTarget === ClusterDate ? target : newTarget
    return Reflect.construct(target, args.length === 0 ? [atMs] : args, dateClass)
  },
  apply: () => String(new ClusterDate()),
  get: (target, key) => (key === "now" ? getClusterTime : Reflect.get(target, key))
})

/** Runs a command with `Date` frozen at `timeMs`, the time that its log entry records. */
export const runAtTime = <A>(timeMs: number, run: () => A): A => {
  const { Date: before } = globalThis
  atMs = timeMs
  globalThis.Date = ClusterDate
  try {
    return run()
  } finally {
    globalThis.Date = before
  }
}
