/** A breadth-first search of all states of an abstract model. */

export interface Step<State> {
  readonly label: string
  /** The next state, or else the property that the step violates. */
  readonly next: State | string
  /** Whether correct nodes take the step by themselves, without a fault or an operator. */
  readonly isFair?: boolean
}

export interface Model<State> {
  readonly initial: State
  readonly steps: (state: State) => Iterable<Step<State>>
  /** Identifies a state: different states must have different keys. Default: `JSON.stringify`. */
  readonly toKey?: (state: State) => string
  /** If present, fair steps must lead from every state to one for which this holds. */
  readonly isGoal?: (state: State) => boolean
}

/** Returns the first violation with the steps that lead to it, or `undefined` if there is none. */
export const findViolation = <State extends object>(model: Model<State>): string | undefined => {
  const states = [model.initial]
  const toKey = model.toKey ?? JSON.stringify
  const ids = new Map([[toKey(model.initial), 0]])
  const parents: Array<readonly [id: number, label: string] | undefined> = [undefined]
  const fairSources: Array<Array<number>> = [[]]
  const trace = (id: number): string => {
    const parent = parents[id]
    return parent === undefined ? "" : `${trace(parent[0])}\n${parent[1]}`
  }
  for (const [id, state] of states.entries()) {
    for (const { label, next, isFair } of model.steps(state)) {
      if (typeof next === "string") return `${next}:${trace(id)}\n${label}`
      const key = toKey(next)
      let nextId = ids.get(key)
      if (nextId === undefined) {
        nextId = states.push(next) - 1
        ids.set(key, nextId)
        parents.push([id, label])
        fairSources.push([])
      }
      if (isFair === true) fairSources[nextId]!.push(id)
    }
  }
  const live = new Set([...states.keys()].filter((id) => model.isGoal?.(states[id]!) !== false))
  for (const id of live) for (const source of fairSources[id]!) live.add(source)
  const stuck = states.findIndex((_, id) => !live.has(id))
  return stuck < 0 ? undefined : `the group is stuck:${trace(stuck)}`
}

/** Returns all subsets with `size` items. */
export const listSubsets = <A>(items: ReadonlyArray<A>, size: number): Array<Array<A>> =>
  size <= 0
    ? [[]]
    : items.flatMap((it, at) =>
        listSubsets(items.slice(at + 1), size - 1).map((rest) => [it, ...rest])
      )
