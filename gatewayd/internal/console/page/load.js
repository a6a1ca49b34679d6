// The view of load and usage. The load part shows the data of quartet top.

import { address, keyAddress } from './address.js'
import { get, poll } from './api.js'
import { el, fill, refill } from './dom.js'
import { count, duration, number, size, time } from './format.js'
import { keyText, rangeText, visible } from './text.js'
import { usageView } from './usage.js'
import { bar, card, figures, heading, keyLink, rootFailure, table, tabs } from './widgets.js'

const orders = ['Requests', 'Bytes', 'Events']

export function loadView(root, params, signal) {
  const show = params.show === 'Usage' ? 'Usage' : 'Load'
  root.append(heading('Load and usage', tabs('Report', ['Load', 'Usage'], show, show => address('load', { show }))))
  if (show === 'Usage') return usageView(root, params, signal)

  const order = orders.includes(params.order) ? params.order : orders[0]
  const problem = el('div#problem')
  const content = el('div.stack', { ariaBusy: 'true' })
  root.append(problem, content)
  function showError(err) {
    fill(problem, err && rootFailure(err))
    content.classList.toggle('stale', Boolean(err))
    content.ariaBusy = null
  }
  poll(signal, async () => {
    refill(content, loadReport(await get('load', { order }, signal), order))
    showError(null)
  }, showError)
}

const prefixLink = prefix => prefix ? keyLink(address('keys', { prefix }), prefix) : 'no common prefix'

function loadReport(report, order) {
  const total = report.total ?? { requests: 0, bytes: 0, events: 0 }
  const field = order.toLowerCase()
  const ranking = (list, column, label) => card(list, `Busiest ${list}`, table(
    [column, '>Req/s', '>Bytes/s', '>Events/s'],
    report[list].map(r => [[label(atob(r.name), r), bar(r[field] / total[field])], number(r.requests), size(r.bytes), number(r.events)]),
    'None in this period.'))
  return [
    el('div.toolbar',
      el('span.soft', `Average over ${duration(report.seconds)} at ${count(report.gateways.length, 'gateway')}, as of ${time()}`),
      el('span.toolbar.soft', 'Sort by', tabs('Order', orders, order, order => address('load', { order })))),
    report.missing_gateways.length > 0 && el('p.notice.warn', `The load of ${visible(report.missing_gateways.join(', '))} is unknown and not included.`),
    figures([[number(total.requests), 'requests per second'], [size(total.bytes), 'per second'], [number(total.events), 'watch events per second']]),
    el('div.grid.halves',
      ranking('clients', 'Address', clientLabel),
      ranking('prefixes', 'Prefix', prefixLink),
      ranking('users', 'User', name => keyText(name) || 'no user'),
      ranking('keys', 'Key', key => keyLink(keyAddress(key), key))),
    card('watchers', 'Watchers that are behind',
      table(['Client', 'Keys', '>Revisions behind'], report.late_watchers.map(watcherRow), 'No watcher is behind.')),
  ]
}

const userBadge = user => user && [' ', el('span.badge', visible(user))]

function clientLabel(name, { user, busiest_prefix }) {
  return [el('span.key', keyText(name)), userBadge(user), busiest_prefix && el('span.soft', ' mostly ', prefixLink(atob(busiest_prefix)))]
}

function watcherRow(w) {
  return [
    [el('span.key', visible(w.client)), userBadge(w.user), el('div.soft', `at ${visible(w.gateway)}, ${w.blocked ? 'reads too slowly' : 'catching up'}`)],
    el('span.key', rangeText(atob(w.key), atob(w.range_end))),
    number(w.revisions_behind),
  ]
}
