// Live events of a prefix. The watch runs only on request, because a busy prefix would load the gateway.

import { address, decode } from './address.js'
import { poll, request } from './api.js'
import { el, fill, restartable } from './dom.js'
import { number } from './format.js'
import { card, keyLink } from './widgets.js'

const eventsMax = 200

// lineBatches yields the complete lines of each chunk of a response.
async function* lineBatches(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  let partial = ''
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (partial + chunk.value).split('\n')
    partial = lines.pop()
    yield lines
  }
}

function eventRow(prefix, event) {
  const key = decode(event.Query)
  return el('li.row', keyLink(address('keys', { prefix, key }), key),
    event.Deleted ? el('span.badge.bad', 'delete') : el('span.badge', 'put'), el('span.size', number(event.Modified)))
}

export function eventsCard(prefix, viewSignal) {
  const list = el('ul#events')
  const state = el('span#live.soft', { role: 'status' })
  const button = el('button#watch', { onclick: toggle }, 'Watch')
  const restart = restartable(viewSignal)
  let watching = false

  async function follow(signal) {
    const response = await request('events', { prefix }, signal)
    fill(state, el('span.badge.good', 'live'))
    for await (const lines of lineBatches(response)) {
      list.prepend(...lines.slice(-eventsMax).reverse().map(line => eventRow(prefix, JSON.parse(line))))
      while (list.children.length > eventsMax) list.lastChild.remove()
    }
    throw new Error('the stream has ended')
  }

  function toggle() {
    const signal = restart()
    watching = !watching
    fill(button, watching ? 'Stop' : 'Watch')
    fill(state)
    if (!watching) return
    poll(signal, () => follow(signal), err => fill(state, err.status === 403 ? 'Permission denied' : 'Interrupted; reconnecting'))
  }

  return card('feed', [el('span', 'Live events'), state, button], list)
}
