// The data of quartet usage for one prefix. The report is never refreshed automatically.

import { address, keyAddress } from './address.js'
import { el, link, restartable } from './dom.js'
import { count, number, plural, size, sum, time } from './format.js'
import { forgetUsage, usageOf } from './space.js'
import { keyText } from './text.js'
import { treemap } from './treemap.js'
import { bar, breadcrumbs, card, figures, fillLater, keyLink, rootFailure, table } from './widgets.js'

const keyRows = 10

const usageAddress = prefix => address('load', { show: 'Usage', prefix })
const bytesOf = space => sum([space.live_bytes, space.history_bytes])

export function usageView(root, { prefix = '' }, viewSignal) {
  const content = el('div#usage.stack', el('p.card.empty', 'Counting the keys. A million keys take a few seconds.'))
  const restart = restartable(viewSignal)
  function show() {
    const signal = restart()
    fillLater(content, signal, usageOf(prefix, signal).then(usageReport), rootFailure)
  }
  function refresh() {
    forgetUsage()
    show()
  }
  root.append(el('div.toolbar', breadcrumbs(prefix, usageAddress), el('button#refresh', { onclick: refresh }, 'Refresh')), content)
  show()
}

// deepest descends from a space while one child has all of its bytes.
const deepest = space => space.children.length === 1 && bytesOf(space.children[0]) === bytesOf(space) ? deepest(space.children[0]) : space

// partsOf divides a space into its child prefixes and the remainder.
function partsOf(space) {
  const parts = space.children.map(deepest).map(child => {
    const prefix = atob(child.name)
    return { ...child, label: keyText(prefix), shortLabel: keyText(prefix.slice(atob(space.name).length)), href: usageAddress(prefix) }
  })
  const rest = { children: [], href: address('keys', { prefix: atob(space.name) }), isRest: true }
  for (const field of ['keys', 'live_bytes', 'history_bytes']) rest[field] = space[field] - sum(parts.map(part => part[field]))
  const content = space.omitted_children > 0 ? `other keys and ${count(space.omitted_children, 'prefix', 'prefixes')}` : 'keys'
  rest.label = space.name ? `${content} in ${keyText(atob(space.name))}` : `${content} at the top level`
  if (bytesOf(rest) > 0) parts.push(rest)
  return parts
}

function tile(part) {
  return {
    label: part.shortLabel ?? part.label, href: part.href, isRest: part.isRest, weight: bytesOf(part), note: size(bytesOf(part)),
    title: `${part.label}: ${count(part.keys, 'key')}, ${size(part.live_bytes)} live, ${size(part.history_bytes)} history`,
    children: part.children.length ? partsOf(part).map(tile) : [],
  }
}

function usageReport(report) {
  const { total } = report
  const parts = partsOf(deepest(total))
  const measured = el('span.soft', `Live data and history at revision ${number(report.revision)}, ${time(report.received / 1000)}`)
  const rows = parts.map(p => [
    [el(p.isRest ? 'a' : 'a.key', { href: p.href }, p.label), bar(bytesOf(p) / bytesOf(total))], number(p.keys), size(p.live_bytes), size(p.history_bytes),
  ])
  return [
    figures([
      [number(total.keys), plural(total.keys, 'key')], [size(total.live_bytes), 'live data'],
      [size(total.history_bytes), 'history'], [number(total.versions), plural(total.versions, 'version')],
    ]),
    parts.length > 0 && card('space', [el('span', 'Space'), measured], treemap(parts.map(part => ({ ...tile(part), label: part.label })))),
    card('prefixes', [el('span', 'Largest prefixes'), el('span.soft', link(address('keys', { prefix: report.prefix }), 'Browse these keys'))],
      el('div.scroll', table(['Prefix', '>Keys', '>Live', '>History'], rows, 'No keys have this prefix.'))),
    el('div.grid.halves', card('largest', 'Largest keys', keyTable(report.largest_keys)), card('versions', 'Most versions', keyTable(report.most_versions))),
  ]
}

function keyTable(keys) {
  const row = k => [keyLink(keyAddress(atob(k.name)), atob(k.name)), number(k.versions), size(k.live_bytes), size(k.history_bytes)]
  return table(['Key', '>Versions', '>Live', '>History'], keys.slice(0, keyRows).map(row), 'None.')
}
