// The dialog that confirms and sends one conditional write. It lies outside the views, so the user's text survives a
// conflict, an error, a change of the address and the end of the session.

import { address, current } from './address.js'
import { write } from './api.js'
import { code, diffCode } from './code.js'
import { el, fill } from './dom.js'
import { number } from './format.js'
import { indent, isJSON, jsonError } from './json.js'
import { escapeLines, fromBytes, plainText, visible } from './text.js'
import { failure } from './widgets.js'

// writes emits "done" after a successful write. The event's detail is a message for the user.
export const writes = new EventTarget()

// pending has the dialog, the user who opened it, and the function isChanged. It is null without a dialog.
let pending = null

function discard() {
  pending?.dialog.close()
  pending?.dialog.remove()
  pending = null
}

// suspendWrite hides the dialog while the user signs in again.
export const suspendWrite = () => pending?.dialog.close()

// resumeWrite shows a suspended dialog, unless another user has signed in.
export function resumeWrite() {
  if (pending?.user && pending.user !== sessionStorage.user) discard()
  pending?.dialog.showModal()
}

addEventListener('beforeunload', event => {
  if (pending?.isChanged()) event.preventDefault()
})

export function preview({ Renderings: [rendering] }) {
  return [rendering.Cut && el('p.soft', 'Only the start of the value is shown.'), code(rendering)]
}

const warning = (id, title, text) => el(`p#${id}.notice.warn`, { role: 'alert' }, el('strong', title), ' ', text)

// difference compares two values. JSON is compared element by element, unless only its white space differs.
// Binary values are escaped as in the editor. That is unambiguous, and needs no element for each escape.
function difference(before, after) {
  const indented = isJSON(before) && isJSON(after) && indent(before) !== indent(after)
  const text = plainText(before) === null || plainText(after) === null ? escapeLines : fromBytes
  const rendering = bytes => indented ? { Format: 'JSON', Text: fromBytes(indent(bytes)) } : { Format: 'Text', Text: text(bytes) }
  return diffCode(rendering(before), rendering(after))
}

// conflict explains why the write of bytes, or the deletion if bytes is null, has met another version. That version
// may be the write's own result, because browsers repeat a request whose connection closes before the response.
function conflict(version, bytes) {
  if (bytes === (version ? atob(version.Exact) : null)) {
    const cause = 'Either another client made the same change, or this write was applied and its response was lost.'
    return warning('conflict', version ? 'The key already has this value.' : 'The key is already deleted.', cause)
  }
  const state = version ? `The key is now at version ${number(version.Version)}, revision ${number(version.Modified)}.` : 'The key was deleted in the meantime.'
  return warning('conflict', 'Conflict: nothing was written.', state)
}

// comparison shows what the write of bytes would change in a conflicting version. For a deletion, it shows what has
// changed since the version seen.
function comparison(version, bytes, seen) {
  const theirs = `version ${number(version.Version)}`
  if (bytes === null) return [el('p.soft', `Changes from the version that you saw (−) to ${theirs} (+):`), difference(atob(seen.Exact), atob(version.Exact))]
  return [el('p.soft', `Overwriting would replace these lines of ${theirs} (−) with yours (+):`), difference(atob(version.Exact), bytes)]
}

function leaseNote(version, deletes) {
  if (deletes) return ''
  if (!version) return 'The key will have no lease.'
  return version.Lease ? `The key keeps its lease ${version.Lease}.` : ''
}

// showKey opens a key in the keys view. A revision selects an earlier version.
function showKey(key, revision) {
  const { prefix = '', search, format } = current().params
  const list = key.startsWith(prefix) ? { prefix, search } : {}
  history.pushState(null, '', address('keys', { ...list, key, revision, format }))
  dispatchEvent(new Event('hashchange'))
}

// openWrite shows the dialog.
//
// seen is the version that the user saw, or undefined for an absent key. key and value are functions that return byte
// strings, or throw an Error for invalid input. Without value, the write is a deletion.
export function openWrite({ title, verb, content, seen, key, value, isChanged = () => false }) {
  const deletes = !value
  const conflicting = el('div#current.stack')
  const changes = el('div#changes.stack')
  const problem = el('div#refusal.stack')
  const lease = el('p#lease.soft', leaseNote(seen, deletes))
  const cancel = el('button#cancel', { type: 'button', onclick: close })
  const confirm = el('button#confirm')
  const form = el('form.stack', { onsubmit, oninput }, el('h1', title), content, lease, conflicting, changes, problem, el('div.actions', cancel, confirm))
  const dialog = el('dialog', { ariaLabel: title, closedBy: 'none', onkeydown, oncancel }, form)
  let expected = seen
  let conflictingKey = null
  let warnedOfJSON = false

  // showButtons makes the write the primary button, unless it would replace an unseen version or valid JSON.
  function showButtons() {
    const conflicts = conflictingKey !== null
    let action = verb
    if (conflicts && deletes) action = 'Delete this version'
    else if (conflicts) action = expected ? `Overwrite version ${number(expected.Version)}` : 'Create the key again'
    fill(confirm, action, warnedOfJSON && ' with invalid JSON')
    fill(cancel, conflicts && expected ? `Keep version ${number(expected.Version)}` : 'Cancel')
    confirm.hidden = conflicts && deletes && !expected
    confirm.className = conflicts || warnedOfJSON ? 'bad' : `primary ${deletes ? 'bad' : 'accent'}`
    cancel.className = conflicts ? 'primary accent' : ''
  }

  // close shows the version that has caused a conflict, because the view behind the dialog is outdated.
  function close() {
    discard()
    if (conflictingKey !== null) showKey(conflictingKey)
  }

  // An edit clears the last error. Another key name also clears a conflict, which permits overwriting only its own key.
  function oninput(event) {
    fill(problem)
    warnedOfJSON = false
    if (event.target.name === 'key') {
      expected = seen
      conflictingKey = null
      fill(conflicting)
      fill(lease, leaseNote(seen, deletes))
    }
    showChanges()
    showButtons()
  }

  function showChanges() {
    try {
      fill(changes, conflictingKey !== null && expected && comparison(expected, deletes ? null : value(), seen))
    } catch (err) {
      fill(changes, el('p.bad', err.message))
    }
  }

  // Escape never discards text. Browsers without closedBy let a second Escape override oncancel, so the key is stopped.
  function onkeydown(event) {
    if (event.key === 'Escape') oncancel(event)
  }

  function oncancel(event) {
    event.preventDefault()
    if (!isChanged() && !form.inert) close()
  }

  function showConflict(name, version, bytes) {
    expected = version
    conflictingKey = name
    warnedOfJSON = false
    fill(conflicting, conflict(version, bytes))
    fill(lease, leaseNote(version, deletes))
    showChanges()
  }

  // submit sends the write. If invalid JSON would replace valid JSON, the first call only warns.
  // A version from the history has no Exact, so a restore is checked only after a conflict.
  async function submit(name, bytes) {
    const error = !deletes && !warnedOfJSON && expected?.Exact && isJSON(atob(expected.Exact)) && jsonError(bytes)
    if (!error) return send(name, bytes)
    warnedOfJSON = true
    fill(problem, warning('invalid', 'Not saved: the key holds valid JSON, and this value is not valid JSON.', visible(error)))
  }

  async function send(name, bytes) {
    const result = await write(name, expected?.Modified ?? 0, bytes).catch(err => {
      if (!err.status || err.status >= 500) err.message += '. If the write was applied nevertheless, another attempt reports that.'
      if (err.status === 401) err.message = 'Nothing was written, because the session had ended. Try again.'
      throw err
    })
    if (!result.Succeeded) return showConflict(name, result.Current, bytes)
    discard()
    showKey(name, deletes && result.Revision - 1)
    writes.dispatchEvent(new CustomEvent('done', { detail: `${deletes ? 'Deleted' : 'Saved'} at revision ${number(result.Revision)}.` }))
  }

  async function onsubmit(event) {
    event.preventDefault()
    fill(problem)
    form.inert = true
    form.ariaBusy = 'true'
    try {
      await submit(key(), deletes ? null : value())
    } catch (err) {
      fill(problem, failure(err))
    }
    showButtons()
    form.inert = false
    form.ariaBusy = null
    cancel.scrollIntoView({ block: 'nearest' })
    const safe = form.querySelector('textarea') ?? cancel // a repeated Enter must not overwrite a conflicting version
    safe.focus({ preventScroll: true })
  }

  // The second click of a double click may arrive after a warning has changed the button.
  confirm.onclick = event => {
    if (event.detail > 1) event.preventDefault()
  }

  showButtons()
  discard()
  pending = { dialog, user: sessionStorage.user, isChanged }
  document.body.append(dialog)
  dialog.showModal()
}
