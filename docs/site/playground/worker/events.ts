/** The events that the playground's worker posts to the page. */

/** An HTML page: the space-time diagram of a simulation run, or a state in the stepper. */
export interface Diagram {
  readonly kind: "run" | "stepper"
  readonly html: string
  /** Starts with the first call alone, because a run has dozens of concurrent calls. */
  readonly showsFirstCall?: boolean
}

export type WorkerEvent =
  /** `fraction` is absent if the total amount of work is unknown. */
  | { readonly kind: "progress"; readonly text: string; readonly fraction?: number }
  | {
      readonly kind: "passed" | "failed" | "inconclusive" | "error"
      readonly text: string
      readonly diagram?: Diagram | undefined
    }
  | { readonly kind: "preview"; readonly diagram: Diagram | undefined }
  | { readonly kind: "step"; readonly diagram: Diagram }
