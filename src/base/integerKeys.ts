/** The highest array index. Once an object has had this key, V8 hashes its integer keys. */
const INDEX_MAX = 2 ** 32 - 2
const DIGIT_NINE = 0x39

/**
 * Prepares an object for a key that comes from untrusted input. V8 stores integer keys in an array,
 * so `{ 1023: null }`, which takes a few bytes to encode, would otherwise allocate more than 10 KB.
 *
 * @param count the expected number of properties. Dense integer keys stay in the faster array.
 */
export const prepareForKey = (object: Record<string, unknown>, key: string, count = 0): void => {
  if (key.charCodeAt(0) <= DIGIT_NINE && Number(key) > 4 * count && !(INDEX_MAX in object)) {
    object[INDEX_MAX] = undefined
    delete object[INDEX_MAX]
  }
}
