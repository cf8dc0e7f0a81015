/** The editor of the playground. It knows the types of Quorate, and of what a .proto file says. */
import * as monaco from "monaco-editor/editor"
import "monaco-editor/features/register.all"
import "monaco-editor/languages/definitions/protobuf/register"
import "monaco-editor/languages/definitions/typescript/register"
import EditorWorker from "monaco-editor/editor/editor.worker?worker"
import * as typescript from "monaco-editor/languages/features/typescript/register"
import TypeScriptWorker from "monaco-editor/languages/features/typescript/ts.worker?worker"
import type { Files } from "./examples.ts"
import { generate } from "./generator/generate.ts"

/** The types of the packages. docs/site/declarations.ts collects them. */
export interface Declarations {
  /** Declaration files, by their addresses in the editor. */
  readonly files: { readonly [address: string]: string }
  /** The address of each package and entry point, as `paths` in a tsconfig.json has it. */
  readonly paths: { readonly [name: string]: Array<string> }
}

type Model = monaco.editor.ITextModel

globalThis.MonacoEnvironment = {
  getWorker: (_, label) => (label === "typescript" ? new TypeScriptWorker() : new EditorWorker())
}

/** Counts the projects. The compiler would take a new file with an old address for the old one. */
let projects = 0
const { typescriptDefaults: defaults } = typescript

/** Something is wrong with the text of a file. */
export class SourceError extends Error {
  readonly file: string

  constructor(file: string, what: string) {
    super(`${file}: ${what}`)
    this.file = file
  }
}

export class Editor {
  private readonly view: monaco.editor.IStandaloneCodeEditor
  private readonly libraries: ReadonlyArray<{ filePath: string; content: string }>
  private readonly onChange: () => void
  private folder = ""
  private models = new Map<string, Model>()
  /** For each .proto file, what it generates, or why it does not. */
  private generated = new Map<string, Files | SourceError>()

  constructor(parent: HTMLElement, { files, paths }: Declarations, onChange: () => void) {
    this.onChange = onChange
    this.libraries = Object.entries(files).map(([filePath, content]) => ({ filePath, content }))
    defaults.setCompilerOptions({
      target: typescript.ScriptTarget.ESNext,
      // A worker can load CommonJS from texts, and modules only from addresses.
      module: typescript.ModuleKind.CommonJS,
      moduleResolution: typescript.ModuleResolutionKind.NodeJs,
      strict: true,
      allowImportingTsExtensions: true,
      allowNonTsExtensions: true,
      paths
    })
    defaults.setEagerModelSync(true)
    this.view = monaco.editor.create(parent, {
      model: null,
      automaticLayout: true,
      minimap: { enabled: false },
      stickyScroll: { enabled: false },
      scrollBeyondLastLine: false,
      scrollbar: { alwaysConsumeMouseWheel: false },
      fixedOverflowWidgets: true,
      lineNumbersMinChars: 3,
      folding: false,
      wordBasedSuggestions: "off",
      wordWrap: "on",
      wrappingIndent: "indent",
      fontSize: 13,
      tabSize: 2,
      padding: { top: 10 }
    })
  }

  /** Replaces all files. */
  open(files: Files): void {
    for (const model of this.models.values()) model.dispose()
    this.folder = `file:///project-${++projects}/`
    this.models = new Map()
    this.generated = new Map()
    for (const [name, text] of Object.entries(files)) {
      const isProto = name.endsWith(".proto")
      const language = isProto ? "proto" : "typescript"
      const model = monaco.editor.createModel(text, language, monaco.Uri.parse(this.folder + name))
      this.models.set(name, model)
      if (isProto) this.generate(name, model)
      model.onDidChangeContent(() => {
        if (isProto) this.generate(name, model)
        this.onChange()
      })
    }
  }

  show(name: string): void {
    this.view.setModel(this.models.get(name)!)
  }

  get files(): Files {
    return Object.fromEntries([...this.models].map(([name, model]) => [name, model.getValue()]))
  }

  set isDark(isDark: boolean) {
    monaco.editor.setTheme(isDark ? "vs-dark" : "vs")
  }

  /**
   * Returns all files as CommonJS. Wrong types do not stop it, as they stop no test in a project.
   * @throws SourceError
   */
  async compile(): Promise<Files> {
    const generated = [...this.generated.values()].flatMap((files) => {
      if (files instanceof SourceError) throw files
      return Object.keys(files)
    })
    const own = [...this.models].filter(([name]) => name.endsWith(".ts"))
    const workerOf = await typescript.getTypeScriptWorker()
    const worker = await workerOf(...own.map(([, model]) => model.uri))
    for (const [name, model] of own) {
      const [wrong] = await worker.getSyntacticDiagnostics(this.folder + name)
      if (wrong === undefined) continue
      const { lineNumber } = model.getPositionAt(wrong.start ?? 0)
      throw new SourceError(name, `${wrong.messageText} (line ${lineNumber})`)
    }
    const compiled = [...own.map(([name]) => name), ...generated].map(async (name) => {
      const { outputFiles } = await worker.getEmitOutput(this.folder + name)
      return [name, outputFiles[0]!.text]
    })
    return Object.fromEntries(await Promise.all(compiled))
  }

  close(): void {
    this.open({})
    this.view.dispose()
  }

  private generate(name: string, model: Model): void {
    const markers = []
    try {
      this.generated.set(name, generate(name, model.getValue()))
      const files = [...this.generated.values()].flatMap((it) =>
        it instanceof SourceError ? [] : Object.entries(it)
      )
      const own = files.map(([name, content]) => ({ filePath: this.folder + name, content }))
      defaults.setExtraLibs([...this.libraries, ...own])
    } catch (error) {
      const { message } = error as Error
      this.generated.set(name, new SourceError(name, message))
      const line = Number(/(?:line |\.proto:)(\d+)/.exec(message)?.[1] ?? 1)
      const place = new monaco.Range(line, 1, line, Number.MAX_SAFE_INTEGER)
      markers.push({ ...place, message, severity: monaco.MarkerSeverity.Error })
    }
    monaco.editor.setModelMarkers(model, "proto", markers)
  }
}
