/** Returns an element of src/viewer/page.html. */
export const getElement = <E extends HTMLElement>(id: string): E => document.getElementById(id) as E

export type Child = Node | string

/** Creates an element. Strings become text nodes, so recorded data is never parsed as HTML. */
export const createElement = <K extends keyof HTMLElementTagNameMap>(
  tag: K,
  fields: Partial<HTMLElementTagNameMap[K]>,
  ...children: ReadonlyArray<Child>
): HTMLElementTagNameMap[K] => {
  const element = Object.assign(document.createElement(tag), fields)
  element.append(...children)
  return element
}
