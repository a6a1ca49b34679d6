// The page of package console. What the cluster says is only ever set as text.

const refreshEvery = 2000 // ms
const typingPause = 200 // ms
const eventsMax = 200

const $ = id => document.getElementById(id)
const number = n => Number(n).toLocaleString('en', { maximumFractionDigits: n < 10 ? 1 : 0 })
const count = (n, what) => `${number(n)} ${what}${Number(n) === 1 ? '' : 's'}`

function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(bytes, 1)) / 3))
  return `${number(bytes / 1000 ** power)} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`
}

// el('p.soft', 'text') is an element with classes and children.
function el(what, ...children) {
  const [tag, ...classes] = what.split('.')
  const e = document.createElement(tag)
  e.classList.add(...classes)
  e.append(...children)
  return e
}

function shape(tag, attributes, ...children) {
  const e = document.createElementNS('http://www.w3.org/2000/svg', tag)
  for (const [name, value] of Object.entries(attributes)) e.setAttribute(name, value)
  e.append(...children)
  return e
}

// Asking, and signing in.

async function ask(path, options) {
  const response = await fetch('api/' + path, { headers: { Authorization: sessionStorage.token ?? '' }, ...options })
  if (response.ok) return response
  const message = (await response.text()).trim().replace('etcdserver: ', '')
  if (response.status === 401) show('sign-in')
  throw Object.assign(new Error(message), { status: response.status })
}

const askJSON = async (path, options) => (await ask(path, options)).json()

// latest aborts the last request of a kind, so that no slow answer replaces a newer one.
const requests = {}
function latest(kind) {
  requests[kind]?.abort()
  requests[kind] = new AbortController()
  return requests[kind].signal
}

function show(view) {
  $('sign-in').hidden = view !== 'sign-in'
  $('main').hidden = $('state').hidden = view !== 'main'
  $('sign-out').hidden = view !== 'main' || !sessionStorage.token
  if (view === 'sign-in') Object.keys(requests).forEach(latest)
}

async function signIn(event) {
  event.preventDefault()
  try {
    const body = JSON.stringify(Object.fromEntries(new FormData(event.target)))
    sessionStorage.token = await askJSON('login', { method: 'POST', body, headers: {} })
    event.target.reset()
    $('refused').textContent = ''
    begin()
  } catch (err) {
    $('refused').textContent = err.message
  }
}

function signOut() {
  sessionStorage.clear()
  for (const list of document.querySelectorAll('ul, #chosen')) list.replaceChildren()
  show('sign-in')
}

// The cluster.

function state(className, textContent) {
  Object.assign($('state'), { className, textContent })
}

async function refresh(signal = latest('cluster')) {
  try {
    const { Cluster, Samples } = await askJSON('cluster', { signal })
    const selection = getSelection() // an id that is being copied stays
    if (selection.isCollapsed || !$('members').contains(selection.anchorNode)) showCluster(Cluster)
    showPlots(Samples ?? [])
    Object.assign($('cluster'), { hidden: false, className: '' })
  } catch (err) {
    if (signal.aborted) return
    if (err.status === 403) {
      $('cluster').hidden = true
      state('', 'Cluster status requires the root role')
    } else {
      $('cluster').className = 'stale'
      state('bad', err.status ? err.message : 'The gateway is not responding')
    }
  }
  show('main')
  setTimeout(refresh, refreshEvery, signal)
}

function showCluster(c) {
  const leader = c.members.find(m => m.role === 'leader')
  const well = leader && !c.alarms.length && !c.members.some(m => m.trouble)
  state(well ? 'good' : 'bad', leader ? `Leader: ${leader.name}, term ${c.term}` : 'No leader')
  $('alarms').textContent = [c.advice, c.alarms.length && 'Alarm: ' + c.alarms.join(', ')].filter(Boolean).join(' ')
  const most = bytes => size(Math.max(0, ...c.members.map(bytes)))
  $('figures').replaceChildren(...Object.entries({
    'keys': number(c.keys),
    'revision': number(c.revision),
    'compact revision': number(c.compact_revision),
    'live data': most(m => m.live_bytes),
    'history': most(m => m.data_bytes - m.live_bytes),
    'on disk': most(m => m.disk_bytes),
    'leases': number(c.leases),
  }).map(([name, value]) => el('div', el('div.figure', value), el('div.soft', name))))
  $('members').replaceChildren(...c.members.sort((a, b) => !a.name - !b.name || a.name.localeCompare(b.name)).map(member))
  $('gateways').replaceChildren(...c.gateways.map(g => el('li',
    el('span', g.name), el('span.soft', `bound to ${g.member}, serving ${g.client_urls.join(', ')}`), el('span', count(g.watchers, 'watcher')))))
}

function member(m) {
  const facts = Object.entries({
    'ID': m.id,
    'term': m.term > 0 && number(m.term),
    'log': m.commit > 0 && `committed ${number(m.commit)}, ${number(m.log_entries)} retained`,
    'store': m.engine && `applied ${number(m.applied)}, ${number(m.behind)} behind`,
    'disk': m.engine && `${size(m.disk_bytes)}, ${m.engine}`,
    'release': m.release,
  }).filter(([, value]) => value)
  const learns = m.role === 'learner' || m.role === 'joining'
  return el('section.card.' + m.role,
    el('h3', el('span', m.name || 'Not started'), el('span.soft', m.role + (m.lessor ? ', primary lessor' : ''))),
    el('dl', ...facts.flatMap(([name, value]) => [el('dt', name), el('dd', value)])),
    el('p.bad', m.trouble || (learns ? '' : m.waits)),
    ...m.repairs.map(r => el('p.soft', 'This member ' + r)),
    el('p.soft', !learns ? '' : m.waits ? 'Not ready for promotion: ' + m.waits : 'Ready for promotion'))
}

function showPlots(samples) {
  $('plots').replaceChildren(
    plot(samples, 'Writes', 'Writes', '/s', 'New revisions per second in the cluster'),
    plot(samples, 'Requests', 'Gateway requests', '/s', 'Requests per second received by this gateway'),
    plot(samples, 'WriteMillis', 'Write latency', ' ms', 'Mean latency of the writes through this gateway'),
    plot(samples, 'ReadMillis', 'Read latency', ' ms', 'Latency of one linearizable read that this gateway makes per sample'),
    plot(samples, 'Behind', 'Store lag', '', 'Committed log entries that the slowest store has not applied'))
}

// plot draws a sample without the field on the axis, and gives no figure for it.
function plot(samples, field, name, unit, title) {
  const first = samples[0], last = samples.at(-1)
  const peak = Math.max(0, ...samples.map(s => s[field] ?? 0))
  const seconds = last ? last.Unix - first.Unix : 0
  const points = seconds ? samples.map(s => `${(s.Unix - first.Unix) / seconds * 100},${98 - (s[field] ?? 0) / (peak || 1) * 94}`).join(' ') : ''
  return Object.assign(el('section.card',
    el('div.soft', name),
    el('div.figure', last && field in last ? number(last[field]) + unit : '–'),
    shape('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': title },
      shape('polygon', { points: `0,100 ${points} 100,100` }), shape('polyline', { points })),
    el('div.axis.soft', el('span', seconds < 120 ? `${seconds} s` : `${Math.round(seconds / 60)} min`), el('span', `peak ${number(peak)}`))), { title })
}

// listLeases is not repeated by itself: a list costs the lessor more than a count.
async function listLeases() {
  const signal = latest('leases')
  try {
    const { Leases, Count } = await askJSON('leases', { signal })
    $('lease-count').textContent = `${count(Count, 'lease')} at ${new Date().toLocaleTimeString('en-GB')}`
    $('leases').replaceChildren(...Leases.map(lease))
    if (Count > Leases.length) $('leases').append(el('li.soft', `and ${number(Count - Leases.length)} more with a longer remaining TTL`))
  } catch (err) {
    if (signal.aborted) return
    $('lease-count').textContent = 'Lease list unavailable'
    $('leases').replaceChildren(el('li.soft', err.message))
  }
}

function lease(l) {
  const more = l.KeyCount - l.Keys.length
  return el('li', el('span', l.ID),
    el('span.soft', (l.Keys.join(', ') || 'no keys') + (more ? ` and ${number(more)} more` : '')),
    el('span', `${number(l.Remaining)} of ${number(l.TTL)} s left`))
}

// Keys, their history, and events.

const prefix = () => 'prefix=' + encodeURIComponent($('prefix').value)

async function listKeys(after = '') {
  const signal = latest('keys')
  $('more').hidden = true
  try {
    const page = await askJSON(`keys?${prefix()}&after=${after}`, { signal })
    if (!after) {
      $('count').textContent = count(page.Count, 'key')
      $('keys').replaceChildren()
    }
    $('keys').append(...page.Keys.map(k => el('li', Object.assign(el('button', k.Key), { onclick: () => showHistory(k) }))))
    Object.assign($('more'), { hidden: !page.More, onclick: () => listKeys(page.Keys.at(-1).Query) })
  } catch (err) {
    if (signal.aborted) return
    $('count').textContent = 'Keys'
    $('keys').replaceChildren(el('li.soft', err.status === 403 ? 'Permission denied. Enter a prefix that your user can read.' : err.message))
  }
}

async function showHistory(key) {
  const signal = latest('history')
  $('chosen').textContent = key.Key
  try {
    const versions = await askJSON('key?key=' + key.Query, { signal })
    $('history').replaceChildren(...versions.map(v => el('li',
      el('div.soft', `revision ${number(v.Modified)} · version ${number(v.Version)} · ${size(v.ValueSize)}${v.Lease ? ' · lease ' + v.Lease : ''}`), v.Value)))
    if (!versions.length) $('history').append(el('li.soft', 'The key has been deleted.'))
  } catch (err) {
    if (!signal.aborted) $('history').replaceChildren(el('li.bad', err.message))
  }
}

async function follow(signal = latest('events')) {
  try {
    const response = await ask('events?' + prefix(), { signal })
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
    $('live').textContent = 'live'
    for (let rest = '', read; !(read = await reader.read()).done;) {
      const lines = (rest + read.value).split('\n')
      rest = lines.pop()
      for (const e of lines.slice(-eventsMax).map(line => JSON.parse(line))) {
        $('events').prepend(el('li', e.Key, el('span.soft', `${e.Deleted ? 'delete' : 'put'} ${number(e.Modified)}`)))
        $('events').children[eventsMax]?.remove()
      }
    }
    throw new Error('the stream has ended')
  } catch (err) {
    if (signal.aborted) return
    $('live').textContent = err.status === 403 ? 'permission denied' : 'interrupted'
    setTimeout(follow, refreshEvery, signal)
  }
}

function browse() {
  for (const id of ['events', 'live', 'history', 'chosen']) $(id).replaceChildren()
  listKeys()
  follow()
}

function begin() {
  refresh()
  listLeases()
  browse()
}

let typing
$('prefix').oninput = () => {
  clearTimeout(typing)
  typing = setTimeout(browse, typingPause)
}
$('list-leases').onclick = listLeases
$('sign-in').onsubmit = signIn
$('sign-out').onclick = signOut
begin()
