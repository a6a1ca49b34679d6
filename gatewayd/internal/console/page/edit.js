// The four writes: create, edit, restore and delete. Values come from a version's exact bytes, never from a rendering.

import { el, fill } from './dom.js'
import { number } from './format.js'
import { escapeBytes, escapeLines, keyText, plainText, toBytes, unescapeBytes } from './text.js'
import { openWrite, preview } from './write.js'

const verbatim = { autocapitalize: 'off', autocomplete: 'off', autocorrect: false, spellcheck: false }
const escapeHint = 'Write a byte as \\xff, a carriage return as \\r and a backslash as \\\\.'

// valueEditor edits bytes as plain text where that is lossless, and with escape sequences otherwise.
function valueEditor(initial) {
  const area = el('textarea#text', { ...verbatim, ariaLabel: 'Value' })
  const hint = el('p#notation.soft', { role: 'status' })
  const plain = el('input#plain', { type: 'radio', name: 'notation', onchange })
  const escaped = el('input#escaped', { type: 'radio', name: 'notation', onchange })
  let isEscaped
  let touched = false
  area.oninput = () => { touched = true }

  const bytes = () => isEscaped ? unescapeBytes(area.value) : toBytes(area.value)

  function show(value, preferPlain) {
    const text = preferPlain ? plainText(value) : null
    isEscaped = text === null
    area.value = text ?? escapeLines(value)
    area.setSelectionRange(0, 0)
    fill(hint, isEscaped && [preferPlain && 'This value has bytes that plain text would change or hide. ', escapeHint])
    markNotation()
  }

  function markNotation() {
    plain.checked = !isEscaped
    escaped.checked = isEscaped
  }

  function onchange() {
    try {
      show(bytes(), plain.checked)
    } catch (err) {
      fill(hint, el('span.bad', err.message))
      markNotation()
    }
  }

  show(initial, true)
  const choices = el('span', el('label.choice', plain, 'Text'), el('label.choice', escaped, 'Escaped'))
  return { area, bytes, isChanged: () => touched, content: [el('div.toolbar', el('span', 'Value'), choices), area, hint] }
}

const subject = (key, note) => el('p', el('strong.key', keyText(key)), el('br'), el('span.soft', note))

const versionText = version => `version ${number(version.Version)}, revision ${number(version.Modified)}`

export function createKey(prefix) {
  const name = el('input#name', { ...verbatim, name: 'key', value: escapeBytes(prefix), required: true, title: escapeHint })
  const editor = valueEditor('')
  openWrite({
    title: 'New key', verb: 'Create', content: [el('label', 'Key', name), editor.content],
    key: () => unescapeBytes(name.value), value: editor.bytes, isChanged: editor.isChanged,
  })
  name.setSelectionRange(name.value.length, name.value.length)
}

export function editKey(key, version) {
  const editor = valueEditor(atob(version.Exact))
  openWrite({
    title: 'Edit key', verb: 'Save', content: [subject(key, `Based on ${versionText(version)}`), editor.content],
    seen: version, key: () => key, value: editor.bytes, isChanged: editor.isChanged,
  })
  editor.area.focus()
}

// restoreKey writes the value of an earlier version over latest, which is undefined for a deleted key.
export function restoreKey(key, version, latest) {
  const effect = latest ? `This value replaces ${versionText(latest)}.` : 'The key is created again with this value.'
  openWrite({
    title: `Restore version ${number(version.Version)}`, verb: 'Restore', content: [subject(key, effect), preview(version)],
    seen: latest, key: () => key, value: () => atob(version.Exact),
  })
}

export function deleteKey(key, version) {
  openWrite({ title: 'Delete key', verb: 'Delete', content: subject(key, `The key is at ${versionText(version)}.`), seen: version, key: () => key })
}
