// Safe text for users' bytes. The page holds a key as a byte string: one character per byte, as atob returns it.

// unprintable matches control, bidirectional and invisible characters, and all white space except the plain space.
export const unprintable = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/gu

const nonASCII = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
const shortEscapes = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }

export const hexByte = byte => byte.charCodeAt(0).toString(16).padStart(2, '0')

export const toBytes = text => Array.from(new TextEncoder().encode(text), byte => String.fromCharCode(byte)).join('')

export const byteArray = bytes => Uint8Array.from(bytes, byte => byte.charCodeAt(0))

// fromBytes decodes UTF-8, and writes each invalid byte as \xNN.
export function fromBytes(bytes) {
  return bytes.replace(nonASCII, sequence => {
    if (sequence.length === 1) return '\\x' + hexByte(sequence) // an exception for each byte of a binary value is slow
    try {
      return utf8.decode(byteArray(sequence))
    } catch {
      return Array.from(sequence, byte => '\\x' + hexByte(byte)).join('')
    }
  })
}

// visible replaces unprintable characters with Go's escape sequences.
export function visible(text) {
  return text.replace(unprintable, character => {
    const code = character.codePointAt(0)
    if (code < 0x80) return shortEscapes[character] ?? '\\x' + hexByte(character)
    return code > 0xffff ? '\\U' + code.toString(16).padStart(8, '0') : '\\u' + code.toString(16).padStart(4, '0')
  })
}

// escapeBytes writes any bytes as one line of printable text.
export const escapeBytes = bytes => visible(fromBytes(bytes.replaceAll('\\', '\\\\')))

// escapeLines is like escapeBytes, but keeps the line breaks.
export const escapeLines = bytes => bytes.split('\n').map(escapeBytes).join('\n')

const escapeSequence = /\\(?:x([\da-fA-F]{2})|u([\da-fA-F]{4})|U([\da-fA-F]{8})|([nrt\\]))?/g
const escapedBytes = { n: '\n', r: '\r', t: '\t', '\\': '\\' }

// unescapeBytes reverses escapeBytes. It throws an Error for an invalid escape sequence.
export function unescapeBytes(text) {
  return toBytes(text).replace(escapeSequence, (_, byte, short, long, letter, at, all) => {
    if (letter) return escapedBytes[letter]
    if (byte) return String.fromCharCode(parseInt(byte, 16))
    const code = parseInt(short ?? long, 16)
    if (code < 0xd800 || (code > 0xdfff && code <= 0x10ffff)) return toBytes(String.fromCodePoint(code))
    throw new Error(`Invalid escape sequence at “${visible(fromBytes(all.slice(at, at + 10)))}”. Write a backslash as \\\\.`)
  })
}

// plainText decodes bytes that a textarea shows and returns unchanged, and returns null for all others.
// A textarea turns CR into LF, and hides control characters and a byte order mark.
export function plainText(bytes) {
  try {
    const text = utf8.decode(byteArray(bytes))
    return /(?![\t\n])[\p{Cc}\ufeff]/u.test(text) ? null : text
  } catch {
    return null
  }
}

const keyBytesMax = 512

// keyText shows a key in the notation of quartet's commands, in which \... marks a cut.
export function keyText(key) {
  return escapeBytes(key.slice(0, keyBytesMax)) + (key.length > keyBytesMax ? '\\...' : '')
}

// rangeText describes a key range of etcd's API.
export function rangeText(key, end) {
  if (!end) return keyText(key)
  if (end === '\0') return key <= '\0' ? 'all keys' : `from ${keyText(key)}`
  const isPrefix = end === key.slice(0, -1) + String.fromCharCode(key.charCodeAt(key.length - 1) + 1)
  return isPrefix ? `prefix ${keyText(key)}` : `[${keyText(key)}, ${keyText(end)})`
}
