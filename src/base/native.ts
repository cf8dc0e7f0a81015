/**
 * The host's native implementations of functions that the pure core also implements in JavaScript.
 * They are looked up instead of imported, so that the core still loads in browsers.
 *
 * Invariant: both implementations return the same results, so their presence affects only speed.
 */

interface NativeHasher {
  update(bytes: Uint8Array): NativeHasher
  digest(): Uint8Array
}
interface Builtins {
  readonly "node:crypto": {
    readonly hash?: (algorithm: "sha256", bytes: Uint8Array, encoding: "latin1") => string
    readonly createHash?: (algorithm: "sha256") => NativeHasher
  }
  readonly "node:zlib": { readonly crc32?: (bytes: Uint8Array, seed: number) => number }
  readonly "node:buffer": {
    readonly Buffer: {
      readonly compare: (a: Uint8Array, b: Uint8Array) => number
      readonly from: (
        buffer: ArrayBufferLike,
        offset: number,
        length: number
      ) => { readonly indexOf: (part: Uint8Array, from: number) => number }
    }
  }
}
interface Host {
  readonly process?: {
    readonly getBuiltinModule?: <Name extends keyof Builtins>(name: Name) => Builtins[Name]
  }
}

// biome-ignore lint/style/noRestrictedGlobals: the lookup cannot affect any result
const host = (globalThis as unknown as Host).process

const nativeCrypto = host?.getBuiltinModule?.("node:crypto")
export const nativeHash = nativeCrypto?.hash
export const nativeCreateHash = nativeCrypto?.createHash
export const nativeCrc32 = host?.getBuiltinModule?.("node:zlib")?.crc32
export const NativeBuffer = host?.getBuiltinModule?.("node:buffer")?.Buffer

/** Below this size, a JavaScript loop is faster than a call into native code. */
export const NATIVE_BYTES_MIN = 128
