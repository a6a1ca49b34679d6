// Safe text for users' bytes. The page holds a key as a byte string: one character per byte, as atob returns it.

// unprintable matches control, bidirectional and invisible characters, and all white space except the plain space.
export const unprintable = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/gu

const nonASCII = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
const shortEscapes = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }

export const hexByte = byte => byte.charCodeAt(0).toString(16).padStart(2, '0')

export const toBytes = text => Array.from(new TextEncoder().encode(text), byte => String.fromCharCode(byte)).join('')

// fromBytes decodes UTF-8, and writes each invalid byte as \xNN.
export function fromBytes(bytes) {
  return bytes.replace(nonASCII, sequence => {
    try {
      return utf8.decode(Uint8Array.from(sequence, byte => byte.charCodeAt(0)))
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

const keyBytesMax = 512

// keyText shows a key in the notation of quartet's commands, in which \... marks a cut.
export function keyText(key) {
  return visible(fromBytes(key.slice(0, keyBytesMax).replaceAll('\\', '\\\\'))) + (key.length > keyBytesMax ? '\\...' : '')
}

// rangeText describes a key range of etcd's API.
export function rangeText(key, end) {
  if (!end) return keyText(key)
  if (end === '\0') return key <= '\0' ? 'all keys' : `from ${keyText(key)}`
  const isPrefix = end === key.slice(0, -1) + String.fromCharCode(key.charCodeAt(key.length - 1) + 1)
  return isPrefix ? `prefix ${keyText(key)}` : `[${keyText(key)}, ${keyText(end)})`
}
