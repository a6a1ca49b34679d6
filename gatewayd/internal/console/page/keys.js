// The keys view: the tree or the search results, beside the selected key and the live events.

import { address } from './address.js'
import { el, fill, restartable } from './dom.js'
import { createKey } from './edit.js'
import { eventsCard } from './events.js'
import { loadRights } from './rights.js'
import { searchCard } from './search.js'
import { forgetUsage } from './space.js'
import { markSelected, treeCard } from './tree.js'
import { keyDetails } from './value.js'
import { breadcrumbs, fillLater, heading, searchForm } from './widgets.js'
import { writes } from './write.js'

export function keysView(root, params, signal) {
  const { prefix = '', search = '' } = params
  const list = el('div')
  const details = el('div#details.stack')
  const create = el('button#create', { hidden: true, onclick: () => createKey(prefix) }, 'New key')
  const written = el('p#written.notice.good', { role: 'status' })
  const restartList = restartable(signal)
  const restartDetails = restartable(signal)
  let rights

  const showList = () => fill(list, search ? searchCard(prefix, search, restartList()) : treeCard(prefix, restartList()))

  async function showDetails() {
    const signal = restartDetails()
    markSelected(list)
    const hint = el('p.card.empty.wide-only', 'Select a key to see its value and its history.')
    await fillLater(details, signal, params.key ? keyDetails(params, rights, signal) : Promise.resolve(hint))
    if (params.key && !signal.aborted) details.querySelector('h2, p').scrollIntoView({ block: 'nearest' })
  }

  function show() {
    rights = loadRights(signal)
    rights.then(({ mayWriteUnder }) => { create.hidden = !mayWriteUnder(prefix) })
    showList()
    showDetails()
  }

  function refresh() {
    forgetUsage()
    show()
  }

  root.append(
    heading('Keys', breadcrumbs(prefix, prefix => address('keys', { prefix })),
      searchForm(prefix ? 'Search this prefix' : 'Search all keys', search, search => address('keys', { prefix, search })),
      create, el('button#refresh', { onclick: refresh }, 'Refresh')), // Refresh is last, so it stays in place when create appears
    written,
    el('div#browser', list, details, eventsCard(prefix, signal)))
  show()
  writes.addEventListener('done', event => {
    fill(written, event.detail)
    showList()
  }, { signal })

  return next => {
    if (next.prefix !== params.prefix || next.search !== params.search) return false
    params = next
    fill(written)
    showDetails()
    return true
  }
}
