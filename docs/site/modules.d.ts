/// <reference types="vitepress/client" />

/** docs/site/.vitepress/config.ts makes it. */
declare module "virtual:playground" {
  /** The files of the examples, by their paths in the repository. */
  export const SOURCES: import("./playground/examples.ts").Files
  export const DECLARATIONS: import("./playground/editor.ts").Declarations
}
