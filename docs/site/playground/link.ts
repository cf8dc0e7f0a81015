/** Puts files into a link. They stand behind `#`, so no server sees them. */
import type { Files } from "./examples.ts"

const pipeBytes = (bytes: BlobPart, stream: GenericTransformStream): Response =>
  new Response(new Blob([bytes]).stream().pipeThrough(stream))

export const encodeFiles = async (files: Files): Promise<string> => {
  const bytes = await pipeBytes(JSON.stringify(files), new CompressionStream("deflate")).bytes()
  const base64 = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""))
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")
}

/** Returns undefined if the text is not one of {@link encodeFiles}, for example if it was cut. */
export const decodeFiles = async (text: string): Promise<Files | undefined> => {
  try {
    const base64 = text.replaceAll("-", "+").replaceAll("_", "/")
    const bytes = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0))
    const files = await pipeBytes(bytes, new DecompressionStream("deflate")).json()
    const texts = Object.values(files)
    return texts.length > 0 && texts.every((it) => typeof it === "string") ? files : undefined
  } catch {
    return undefined
  }
}
