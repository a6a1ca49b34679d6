// The dialog that confirms and sends one conditional write. It lies outside the views, so the user's text survives a
// conflict, an error, a change of the address and the end of the session.

import { address, current } from './address.js'
import { write } from './api.js'
import { code } from './code.js'
import { el, fill } from './dom.js'
import { number } from './format.js'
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

// conflict explains why the write of bytes, or the deletion if bytes is null, has met another version. That version
// may be the write's own result, because browsers repeat a request whose connection closes before the response.
function conflict(version, bytes) {
  const notice = (title, text) => el('p#conflict.notice.warn', { role: 'alert' }, el('strong', title), ' ', text)
  if (bytes === (version ? atob(version.Exact) : null)) {
    const cause = 'Either another client made the same change, or this write was applied and its response was lost.'
    return version ? [notice('The key already has this value.', cause), preview(version)] : notice('The key is already deleted.', cause)
  }
  const title = 'Conflict: nothing was written.'
  if (!version) return notice(title, 'The key was deleted in the meantime.')
  return [notice(title, `The key is now at version ${number(version.Version)}, revision ${number(version.Modified)}, with this value:`), preview(version)]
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
  const problem = el('div#refusal.stack')
  const lease = el('p#lease.soft', leaseNote(seen, deletes))
  const cancel = el('button#cancel', { type: 'button', onclick: discard }, 'Cancel')
  const confirm = el(`button#confirm.${deletes ? 'bad' : 'accent'}`, verb)
  const form = el('form.stack', { onsubmit, oninput }, el('h1', title), content, lease, conflicting, problem, el('div.actions', cancel, confirm))
  const dialog = el('dialog', { ariaLabel: title, closedBy: 'none', onkeydown, oncancel }, form)
  let expected = seen

  // An edit clears the last error. Another key name also clears a conflict, which permits overwriting only its own key.
  function oninput(event) {
    fill(problem)
    if (event.target.name !== 'key') return
    expected = seen
    fill(conflicting)
    fill(confirm, verb)
    fill(lease, leaseNote(seen, deletes))
  }

  // Escape never discards text. Browsers without closedBy let a second Escape override oncancel, so the key is stopped.
  function onkeydown(event) {
    if (event.key === 'Escape') oncancel(event)
  }

  function oncancel(event) {
    event.preventDefault()
    if (!isChanged() && !form.inert) discard()
  }

  function showConflict(version, bytes) {
    expected = version
    fill(conflicting, conflict(version, bytes))
    fill(lease, leaseNote(version, deletes))
    if (deletes) fill(confirm, 'Delete this version')
    else fill(confirm, version ? `Overwrite version ${number(version.Version)}` : 'Create the key again')
    confirm.hidden = deletes && !version
  }

  async function send(name, bytes) {
    const result = await write(name, expected?.Modified ?? 0, bytes).catch(err => {
      if (!err.status || err.status >= 500) err.message += '. If the write was applied nevertheless, another attempt reports that.'
      if (err.status === 401) err.message = 'Nothing was written, because the session had ended. Try again.'
      throw err
    })
    if (!result.Succeeded) return showConflict(result.Current, bytes)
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
      await send(key(), deletes ? null : value())
    } catch (err) {
      fill(problem, failure(err))
    }
    form.inert = false
    form.ariaBusy = null
    cancel.scrollIntoView({ block: 'nearest' })
    const safe = form.querySelector('textarea') ?? cancel // a repeated Enter must not overwrite a conflicting version
    safe.focus({ preventScroll: true })
  }

  // The second click of a double click may arrive after a conflict has changed the button.
  confirm.onclick = event => {
    if (event.detail > 1) event.preventDefault()
  }

  discard()
  pending = { dialog, user: sessionStorage.user, isChanged }
  document.body.append(dialog)
  dialog.showModal()
}
