/** What may not stand where, and what to write instead. */
export interface Ban {
  readonly where: RegExp
  /** Names as `parseSyntax` finds them: `Date.now`, `.sleep`, `await`, `new Date`. */
  readonly names: RegExp
  readonly instead: string
}

const PURE_FOLDERS = "base|state|quorum|wire|link|server|telemetry|replica|testing/linearizability"
const NO_TEST = "(?!.*\\.test\\.ts$)"
/** The folders whose code is synchronous and pure, without their tests. */
export const PURE = new RegExp(`^${NO_TEST}src/((${PURE_FOLDERS})/|client/[^/]+$)`)
const SIMULATED = new RegExp(`^${NO_TEST}src/testing/`)
const PURE_OR_SIMULATED = new RegExp(`${PURE.source}|${SIMULATED.source}`)
const TEST = /^test\/|\.test\.ts$/

export const BANS: ReadonlyArray<Ban> = [
  {
    where: PURE_OR_SIMULATED,
    names: /^(Date\.now|new Date|performance|Date)$/,
    instead: "time is `atMs` of an input, or the Clock port of src/base/ports.ts"
  },
  {
    where: new RegExp(
      `${PURE_OR_SIMULATED.source}|${TEST.source}|^(apps(?!/replicated|/cli)|examples)/`
    ),
    names: /^Math\.random$/,
    instead: "a seeded Prng (src/base/prng.ts), or the Crypto port of src/base/ports.ts"
  },
  {
    where: PURE_OR_SIMULATED,
    names: /^(set(Timeout|Interval|Immediate)|clear(Timeout|Interval|Immediate)|queueMicrotask)$/,
    instead: "time and turns are inputs (src/server/types/input.ts): the host wakes and ticks"
  },
  {
    where: PURE,
    names: /^(async|await|Promise|new Promise)$/,
    instead: "the cores never wait: return an output, take its result as an input"
  },
  {
    where: PURE_OR_SIMULATED,
    names: /^(console|process)$/,
    instead: "return a report (src/server/types/output.ts) or call assert (src/base/assert.ts)"
  },
  {
    where: PURE,
    names: /^(globalThis|require|fetch|crypto|Buffer|structuredClone)$/,
    instead: "clock, random numbers and files come in through src/base/ports.ts"
  },
  {
    where: PURE_OR_SIMULATED,
    names: /^(Math\.(log\w*|exp\w*|pow|sinh?|cosh?|tanh?)|Intl|\.localeCompare|\.toLocale\w+)$/,
    instead: "integers, and order by code unit: the same seed must give the same run everywhere"
  },
  {
    where: TEST,
    names: /^((it|test|describe|suite|layer)(\.\w+)*|ctx|context)\.(skip|only|todo)$/,
    instead: "a test runs, or it goes: what is known to fail is listed in a file"
  },
  {
    where: /^test\/(?!support\/eventually\.ts)|\.test\.ts$/,
    names: /^(vi\.wait(For|Until)|expect\.poll)$/,
    instead: "eventually, of test/support/eventually.ts: it gives up on no slow machine"
  },
  {
    // The first injects faults in real time. The others sleep in virtual time.
    where: new RegExp(
      "^(?!test/(support/realRun|" +
        "simulation/(clientPrograms|durability|replicated).test|" +
        "simulation/(paxos/lock.test|pbft/byzantine)).ts)" +
        "(test/|.*\\.test\\.ts$)"
    ),
    names: /^(setTimeout|setInterval|sleep|\.sleep|Effect\.delay|Atomics\.wait)$/,
    instead:
      "wait for the thing itself: eventually, an event, a line; AbortSignal.timeout bounds it"
  }
]

/** Imports that a ban speaks of rather than the import table. */
export const IMPORT_BANS: ReadonlyArray<Ban> = [
  {
    where: new RegExp(`^${NO_TEST}(src|apps)/`),
    names: /^effect$/,
    instead: "the module itself, e.g. effect/Effect: a program starts sooner"
  },
  {
    where: PURE,
    names: /^(effect|@effect)(\/|$)/,
    instead: "plain data: Effect lives in src/runtime and src/client/effect"
  },
  {
    where: TEST,
    names: /^(node:)?timers(\/|$)/,
    instead: "wait for the thing itself: eventually, an event, a line of output"
  }
]

interface TextBan {
  readonly names: RegExp
  readonly except: RegExp
  readonly instead: string
}

/** References that a reader of the repository cannot follow, and markers of unfinished work. */
export const TEXT_BANS: ReadonlyArray<TextBan> = [
  {
    names: /\/work\/|\.\.\/shared\b(?!\.|\/\w+\.ts)/,
    except: /^$/,
    instead: "no path outside the repository"
  },
  {
    names: /\b(DESIGN|STYLE)\.md\b|\bdesign\/\w+\.md\b/,
    except: /^$/,
    instead: "docs/ARCHITECTURE.md, or the reason itself"
  },
  { names: /\bissues? \d+\b/i, except: /^$/, instead: "say `a later release`" },
  { names: /\b(TODO|FIXME|XXX|HACK)\b/, except: /^$/, instead: "do it, or leave it out cleanly" },
  { names: /@ts-(ignore|nocheck)\b/, except: /^$/, instead: "fix the type" },
  {
    names: /@ts-expect-error\b/,
    except: /^test\/(types\/|integration\/generatedCode\.test\.ts$)/,
    instead: "what must not compile is tested in test/types"
  }
]

export const COLUMNS_MAX = 100
