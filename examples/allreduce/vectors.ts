/** Helpers for vectors of 32-bit floats. */

/** Returns part `index` of `count` nearly equal parts, without copying it. */
export const getPart = (vector: Float32Array, index: number, count: number): Float32Array => {
  const startOf = (part: number) => Math.floor((vector.length * part) / count)
  return vector.subarray(startOf(index), startOf(index + 1))
}

export const concat = (parts: ReadonlyArray<Float32Array>): Float32Array => {
  const whole = new Float32Array(parts.reduce((length, part) => length + part.length, 0))
  let offset = 0
  for (const part of parts) {
    whole.set(part, offset)
    offset += part.length
  }
  return whole
}

export const dot = (a: Float32Array, b: Float32Array): number => {
  let total = 0
  for (let i = 0; i < a.length; i++) total += a[i]! * b[i]!
  return total
}

/** Adds `factor` times `vector` to `target` in place, and returns `target`. */
export const addTo = (target: Float32Array, vector: Float32Array, factor = 1): Float32Array => {
  for (let i = 0; i < target.length; i++) target[i]! += factor * vector[i]!
  return target
}

/** Adds vectors from first to last. The order matters because every addition rounds. */
export const sum = (vectors: ReadonlyArray<Float32Array>): Float32Array =>
  vectors.reduce((total, vector) => addTo(total, vector), new Float32Array(vectors[0]!.length))

export const toBytes = ({ buffer, byteOffset, byteLength }: Float32Array): Uint8Array =>
  new Uint8Array(buffer, byteOffset, byteLength)

/** Views bytes as floats. It copies them only if they are not aligned, as in a received message. */
export const toFloats = (bytes: Uint8Array): Float32Array => {
  const { buffer, byteOffset, length } = bytes.byteOffset % 4 === 0 ? bytes : new Uint8Array(bytes)
  return new Float32Array(buffer, byteOffset, length / 4)
}
