// The keys view: the tree or the search results, beside the selected key and the live events.

import { address } from './address.js'
import { el, fill, restartable } from './dom.js'
import { eventsCard } from './events.js'
import { searchCard } from './search.js'
import { forgetUsage } from './space.js'
import { markSelected, treeCard } from './tree.js'
import { keyDetails } from './value.js'
import { breadcrumbs, fillLater, heading, searchForm } from './widgets.js'

export function keysView(root, params, signal) {
  const { prefix = '', search = '' } = params
  const list = el('div')
  const details = el('div#details.stack')
  const restartList = restartable(signal)
  const restartDetails = restartable(signal)

  const showList = () => fill(list, search ? searchCard(prefix, search, restartList()) : treeCard(prefix, restartList()))

  async function showDetails() {
    const signal = restartDetails()
    markSelected(list)
    const hint = el('p.card.empty.wide-only', 'Select a key to see its value and its history.')
    await fillLater(details, signal, params.key ? keyDetails(params, signal) : Promise.resolve(hint))
    if (params.key && !signal.aborted) details.querySelector('h2, p').scrollIntoView({ block: 'nearest' })
  }

  function refresh() {
    forgetUsage()
    showList()
    showDetails()
  }

  root.append(
    heading('Keys', breadcrumbs(prefix, prefix => address('keys', { prefix })),
      searchForm(prefix ? 'Search this prefix' : 'Search all keys', search, search => address('keys', { prefix, search })),
      el('button#refresh', { onclick: refresh }, 'Refresh')),
    el('div#browser', list, details, eventsCard(prefix, signal)))
  showList()
  showDetails()

  return next => {
    if (next.prefix !== params.prefix || next.search !== params.search) return false
    params = next
    showDetails()
    return true
  }
}
