// JSON in the editor. Values are byte strings.

import { fromBytes } from './text.js'

const indentMax = 48
const token = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\}|\[\]|[\w.+-]+|\S/g

// jsonError returns the parser's message, or null for valid JSON.
export function jsonError(bytes) {
  try {
    JSON.parse(fromBytes(bytes))
    return null
  } catch (err) {
    return err.message
  }
}

// isJSON ignores numbers and other bare literals, which are more often plain text.
export const isJSON = bytes => /^\s*[{["]/.test(bytes) && !jsonError(bytes)

// indent puts each element of valid JSON on its own line. It changes only white space, so numbers keep all their digits.
export function indent(bytes) {
  let depth = 0
  const newline = () => '\n' + '  '.repeat(Math.min(depth, indentMax))
  return bytes.match(token).map(part => {
    if (part === '{' || part === '[') depth++
    if (part === '}' || part === ']') depth--
    if (part === '}' || part === ']') return newline() + part
    if (part === '{' || part === '[' || part === ',') return part + newline()
    return part === ':' ? ': ' : part
  }).join('')
}
