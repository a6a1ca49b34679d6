// The leases that expire first. The list is not polled, because listing delays the lessor's keep-alives.

import { keyAddress } from './address.js'
import { get } from './api.js'
import { el, restartable } from './dom.js'
import { count, number, time } from './format.js'
import { bar, card, fillLater, heading, keyLink, rootFailure, table } from './widgets.js'

const timeoutMillis = 35000 // longer than the gateway's own timeout

export function leasesView(root, _params, viewSignal) {
  const content = el('div')
  const restart = restartable(viewSignal)
  function refresh() {
    const signal = restart()
    fillLater(content, signal, get('leases', {}, signal, timeoutMillis).then(leasesCard), rootFailure)
  }
  root.append(heading('Leases', 'Next to expire first', el('button#refresh', { onclick: refresh }, 'Refresh')), content)
  refresh()
}

function leasesCard({ Leases, Count }) {
  return card('leases', [el('span', count(Count, 'lease')), el('span.soft', `as of ${time()}`)],
    table(['ID and keys', '>Remaining'], Leases.map(leaseRow), 'No client holds a lease.'),
    Count > Leases.length && el('p.soft', `and ${number(Count - Leases.length)} more with a longer remaining TTL`))
}

function leaseRow(lease) {
  const keys = (lease.RawKeys ?? []).map(key => atob(key))
  const more = lease.KeyCount - keys.length
  return [
    [el('div.key', lease.ID), keys.map(key => el('div', keyLink(keyAddress(key), key))),
      el('span.soft', more ? `and ${number(more)} more` : !keys.length && 'no keys')],
    [`${number(lease.Remaining)} of ${number(lease.TTL)} s`, bar(lease.Remaining / lease.TTL)],
  ]
}
