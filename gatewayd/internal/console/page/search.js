// The search for a part of a key. The gateway searches for about a second per request, and returns where to continue.

import { address } from './address.js'
import { get } from './api.js'
import { el, fill, link } from './dom.js'
import { count } from './format.js'
import { keyText } from './text.js'
import { keyRow, moreRow } from './tree.js'
import { card, failure } from './widgets.js'

// The search pauses after this many requests or matches, until the user continues it.
const requestsMax = 15
const matchesMax = 100

export function searchCard(prefix, search, signal) {
  const title = el('span#count', { role: 'status' }, 'Searching…')
  const list = el('ul.tree.flat')
  let matches = 0

  function addMatch(key) {
    const at = key.indexOf(search)
    list.append(keyRow({ prefix, search, key }, [keyText(key.slice(0, at)), el('mark', keyText(search)), keyText(key.slice(at + search.length))]))
    matches++
  }

  async function run(from) {
    const enough = matches + matchesMax
    try {
      for (let requests = 0; requests < requestsMax && matches < enough; requests++) {
        const page = await get('search', { prefix, search, from, user: sessionStorage.user }, signal)
        for (const entry of page.Entries) addMatch(atob(entry.Name))
        fill(title, count(matches, 'match', 'matches'), page.Next && ' so far…', page.Restricted && ' in the keys that you may read')
        if (!page.Next) return
        from = atob(page.Next)
      }
    } catch (err) {
      list.append(el('li', failure(err)))
    }
    list.append(moreRow('Continue the search', () => run(from)))
  }

  run()
  const asPrefix = address('keys', { prefix: search.startsWith(prefix) ? search : prefix + search })
  return card('keys', [title, el('span.soft', link(asPrefix, 'Open as a prefix'))], list)
}
