// The tree of keys. Each level loads when it is opened, one page at a time. Sizes arrive later, from usage reports.

import { address, current } from './address.js'
import { get } from './api.js'
import { el, fill } from './dom.js'
import { count, size } from './format.js'
import { spaceOf } from './space.js'
import { keyText } from './text.js'
import { card, failure, keyLink } from './widgets.js'

const autoOpenDepthMax = 8
const pageEntries = 100 // as in the gateway

export function treeCard(prefix, signal) {
  const total = el('span#count', 'Loading…')
  const bytes = el('span.soft')
  const note = el('p.soft')
  const list = el('ul.tree')
  loadPage({ root: prefix, prefix, list, bytes, signal, depth: 0 }).then(page => {
    fill(total, page ? count(page.Count, 'key') : 'Keys')
    fill(note, page?.Restricted && 'Only the keys that you may read are listed.')
  })
  return card('keys', [total, bytes], note, list)
}

// keyRow links to the keys view with the given params.
export function keyRow(params, label, note) {
  const ariaCurrent = params.key === current().params.key ? 'true' : null
  return el('li', el('a.row', { href: address('keys', params), key: params.key, ariaCurrent }, el('span.key', label), note && el('span.size', note)))
}

export function markSelected(parent) {
  const { key } = current().params
  for (const row of parent.querySelectorAll('a.row')) row.ariaCurrent = row.key === key ? 'true' : null
}

// revealSelected scrolls the tree, but not the page, to the selected key.
function revealSelected(list) {
  const row = list.querySelector('[aria-current]')
  const tree = list.closest('.tree')
  if (row) tree.scrollTop = row.offsetTop - tree.offsetTop - tree.clientHeight / 2
}

// moreRow is a button that is replaced by the rows which load appends to the list.
export function moreRow(label, load) {
  const row = el('li', el('button.more', { onclick }, label))
  async function onclick() {
    row.firstChild.disabled = true
    await load()
    row.nextElementSibling?.querySelector('a, button')?.focus()
    row.remove()
  }
  return row
}

// loadPage appends a page to level.list, and returns the page unless the request failed. A slow gateway responds with a
// part of a page, so loadPage continues until it has the wanted number of entries.
async function loadPage(level, from, wanted = pageEntries) {
  const { root, prefix, list, signal } = level
  const page = await get('tree', { prefix, from, user: sessionStorage.user }, signal).catch(err => list.append(el('li', failure(err))))
  if (!page) return
  const sizeCells = new Map([[prefix, level.bytes]])
  const next = page.Entries[wanted]?.Name ?? page.Next
  for (const entry of page.Entries.slice(0, wanted)) {
    const name = atob(entry.Name)
    if (entry.IsPrefix) {
      sizeCells.set(name, el('span.size'))
      list.append(prefixRow(level, name, entry.Keys, sizeCells.get(name), !from && !next && page.Entries.length === 1))
    } else {
      list.append(keyRow({ prefix: root, key: name }, keyText(name.slice(prefix.lastIndexOf('/') + 1) || name), size(entry.ValueSize)))
    }
  }
  if (next && page.Entries.length < wanted) await loadPage(level, atob(next), wanted - page.Entries.length)
  else if (next) list.append(moreRow('Show more', () => loadPage(level, atob(next))))
  if (!from) revealSelected(list)
  if (!list.children.length) list.append(el('li.empty', 'No keys have this prefix.'))
  else if (!page.Restricted) showSizes(level, sizeCells)
  return page
}

async function showSizes({ prefix, bytes, signal }, cells) {
  try {
    const space = await spaceOf(prefix, cells.size > 1, signal)
    for (const { name, live_bytes } of [space, ...space.children]) cells.get(atob(name))?.replaceChildren(size(live_bytes))
  } catch (err) {
    if (err.status !== 403) fill(bytes, el('span', { title: err.message }, 'no size'))
  }
}

function prefixRow(parent, prefix, keys, bytes, isOnlyChild) {
  const level = { ...parent, prefix, bytes, list: el('ul', { hidden: true }), depth: parent.depth + 1 }
  const button = el('button.toggle', { ariaLabel: keyText(prefix), ariaExpanded: 'false', onclick: toggle })
  let loading
  function toggle() {
    level.list.hidden = !level.list.hidden
    button.ariaExpanded = String(!level.list.hidden)
    loading ??= loadPage(level)
  }
  if (level.depth <= autoOpenDepthMax && (isOnlyChild || current().params.key?.startsWith(prefix))) toggle()
  const name = keyLink(address('keys', { prefix }), prefix.slice(parent.prefix.lastIndexOf('/') + 1))
  return el('li', el('div.row', button, name, el('span.size', count(keys, 'key')), bytes), level.list)
}
