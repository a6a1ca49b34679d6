// Shows a rendering of a value, or the difference of two. The text is never parsed, so numbers keep all their digits.

import { diffLines, withContext } from './diff.js'
import { el } from './dom.js'
import { count } from './format.js'
import { unprintable, visible } from './text.js'

// Longer lines and texts get no colors, which bounds the time for matching and the number of elements.
const coloredLineMax = 2000
const coloredLinesMax = 5000

const fieldLine = /^([ -]*)("(?:[^"\\]|\\.)*"|\w[\w./-]*)(:(?: |$))(.*)$/
const literal = /^(-?\d[\d.eE+-]*|true|false|null),?$/
const escapeRuns = new RegExp(`((?:(?!\t)${unprintable.source})+)`, 'u')

// escaped marks the escapes of unprintable characters, so that they differ from the same text in the value.
const escaped = text => text.split(escapeRuns).map((part, i) => i % 2 ? el('span.escape', visible(part)) : part)

function colored(line, format) {
  const match = format !== 'Text' && line.length <= coloredLineMax && line.match(fieldLine)
  if (!match) return escaped(line)
  const [, indent, name, colon, value] = match
  const style = literal.test(value) ? 'span.literal' : value.startsWith('"') ? 'span.string' : 'span'
  return [indent, el('span.field', escaped(name)), colon, el(style, escaped(value))]
}

const block = (format, content) => el(`pre.${format.toLowerCase()}`, { tabIndex: 0 }, content)

export function code({ Format, Text }) {
  if (!Text) return el('p.empty', 'The value is empty.')
  const lines = Text.split('\n')
  const rest = lines.splice(coloredLinesMax)
  return block(Format, [lines.map(line => el('div', colored(line, Format))), rest.length > 0 && el('div', rest.map(visible).join('\n'))])
}

export function diffCode(before, after) {
  if (before.Text === after.Text) return el('p.empty', 'This format shows no difference.')
  const lines = withContext(diffLines(before.Text.split('\n'), after.Text.split('\n')))
  const omitted = lines.splice(coloredLinesMax).length
  const row = line => line.skipped ? el('div.skipped', count(line.skipped, 'unchanged line')) : el(line.change ?? 'div', colored(line.text, after.Format))
  return [omitted > 0 && el('p.notice.warn', `The difference is cut by ${count(omitted, 'line')}.`), block(after.Format, lines.map(row))]
}
