// Components that several views share.

import { el, fill, link } from './dom.js'
import { fromBytes, keyText, toBytes } from './text.js'

const crumbsMax = 32

export const heading = (title, note, ...controls) => el('div.heading', el('h1', title), el('span.soft', note), controls)

export const card = (id, title, ...children) => el(`section#${id}.card`, el('h2', title), children)

export const figures = pairs => el('div.card.figures', pairs.map(([value, name]) => el('div', el('div.figure', value), el('div.soft', name))))

// table builds a table from rows of cells. A column whose title starts with ">" is aligned to the right.
export function table(titles, rows, emptyText) {
  if (!rows.length) return el('p.empty', emptyText)
  const cell = (tag, column, content) => el(titles[column].startsWith('>') ? tag + '.number' : tag, content)
  return el('table',
    el('thead', el('tr', titles.map((title, column) => cell('th', column, title.replace('>', ''))))),
    el('tbody', rows.map(row => el('tr', row.map((content, column) => cell('td', column, content))))))
}

// bar shows a share between 0 and 1.
export function bar(share) {
  const filled = el('span')
  filled.style.width = `${Math.min(share || 0, 1) * 100}%`
  return el('span.bar', filled)
}

export function tabs(label, names, chosen, addressOf) {
  return el('nav.tabs', { ariaLabel: label }, names.map(name => el('a', { href: addressOf(name), ariaCurrent: name === chosen ? 'true' : null }, name)))
}

export const keyLink = (href, key) => el('a.key', { href }, keyText(key))

// breadcrumbs links to a prefix and to each of its ancestors.
export function breadcrumbs(prefix, addressOf) {
  const parts = [...prefix.matchAll(/[^/]*\/|[^/]+/g)].slice(-crumbsMax)
  return el('nav.crumbs', { ariaLabel: 'Prefix' }, link(addressOf(''), 'All keys'),
    parts.map(part => keyLink(addressOf(prefix.slice(0, part.index) + part[0]), part[0])))
}

export function searchForm(label, search, addressOf) {
  const input = el('input#search', { type: 'search', value: fromBytes(search), placeholder: label, ariaLabel: label, autocapitalize: 'off', spellcheck: false })
  function onsubmit(event) {
    event.preventDefault()
    location.hash = addressOf(toBytes(input.value))
  }
  return el('form.search', { role: 'search', onsubmit }, input, el('button', 'Search'))
}

export const failure = err => el('p.notice.bad', { role: 'alert' }, err.message)

// rootFailure is failure for data that requires the role root.
export function rootFailure(err) {
  if (err.status !== 403) return failure(err)
  return el('p.notice', 'This information requires the root role. ', link('#/keys', 'Browse the keys that you may read'))
}

// fillLater fills parent with the promised content, or with its error. Old content is dimmed in the meantime.
export async function fillLater(parent, signal, promise, describe = failure) {
  parent.ariaBusy = 'true'
  const content = await promise.catch(describe)
  if (signal.aborted) return
  parent.ariaBusy = null
  fill(parent, content)
}
