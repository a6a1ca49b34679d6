// The overview: the picture of the cluster, its health, recent events, totals, plots, and details on request.

import { status } from './cluster.js'
import { el, refill } from './dom.js'
import { count, duration, number, plural, size, time } from './format.js'
import { lacksQuorum, levels } from './health.js'
import { byName, picture } from './picture.js'
import { Plot, series } from './plot.js'
import { visible } from './text.js'
import { figures, rootFailure, table } from './widgets.js'

const eventsShown = 20

export function overviewView(root, _params, signal) {
  const [problem, summary, totals, members, gateways] = ['div#problem', 'div#health', 'div#figures', 'div#members.grid', 'div'].map(s => el(s))
  const plots = series.map(s => new Plot(s))
  const scope = el('h2', 'Activity of the whole cluster')
  const drawing = el('section#picture.card', { ariaLabel: 'The cluster' })
  const since = el('span.soft')
  const events = el('ul', { tabIndex: 0, ariaLabel: 'Recent events' })
  const content = el('div.stack', drawing,
    el('div.grid.halves', summary, el('section#journal.card', el('h2', el('span', 'Recent events'), since), events)),
    totals, el('div#plots', scope, plots.map(p => p.element)),
    el('details#raft.card', el('summary', 'Raft counters and details of the members'), members),
    el('details#gateways.card', el('summary', 'Addresses and caches of the gateways'), gateways))
  root.append(problem, content)

  function update() {
    const { cluster, samples, error } = status
    content.hidden = !cluster
    content.classList.toggle('stale', Boolean(error))
    if (!cluster) return refill(problem, error ? rootFailure(error) : el('p.empty', 'Loading…'))
    refill(problem, error && el('p.notice.bad', `${error.message}. This is the status of ${time(cluster.collected)}.`))
    refill(drawing, picture(cluster, samples.at(-1)))
    refill(since, `since ${time(status.since)}`)
    refill(events, eventItems(status.events))
    refill(summary, banner(cluster))
    refill(totals, clusterFigures(cluster))
    refill(members, cluster.members.toSorted(byName).map(m => memberCard(m, cluster.collected)))
    refill(gateways, gatewayTable(cluster.gateways.toSorted(byName)))
    for (const plot of plots) plot.update(samples)
  }
  status.addEventListener('change', update, { signal })
  update()
}

function eventItems(events) {
  if (!events.length) return el('li.soft', 'Nothing has changed.')
  return events.slice(-eventsShown).reverse().map(e => el(`li.${e.Level}`, el('span.soft', time(e.Unix)), el('span.dot'), visible(e.Text)))
}

function banner(cluster) {
  const { state, summary, redundancy } = cluster.verdict
  const leader = !lacksQuorum(cluster) && cluster.members.find(m => m.role === 'leader' && m.raft_running)
  return el(`section.banner.${levels[state]}`,
    el('div.heading', el('h1', `${state}: ${visible(summary)}`), leader && el('span.soft', `Leader ${visible(leader.name)}, term ${cluster.term}`)),
    el('p', redundancy),
    cluster.findings.map(f => el(`div.notice.${levels[f.severity]}`,
      el('p', el('strong', `${visible(f.subject)}: `), visible(f.detail)),
      el('p.soft', f.remedy && `Remedy: ${visible(f.remedy)}`))),
    cluster.members.filter(m => m.running_repair).map(m => el('p', el('strong', `Repair running on ${visible(m.name)}: `), m.running_repair)))
}

function clusterFigures(cluster) {
  const stores = cluster.members.filter(m => m.engine)
  const largest = bytes => size(Math.max(...stores.map(bytes)))
  return stores.length > 0 && figures([
    [number(cluster.keys), plural(cluster.keys, 'key')],
    [number(cluster.revision), 'revision'],
    [number(cluster.compact_revision), 'compact revision'],
    [largest(m => m.live_bytes), 'live data'],
    [largest(m => m.data_bytes - m.live_bytes), 'history'],
    [largest(m => m.disk_bytes), 'on disk'],
    [cluster.members.some(m => m.lessor) ? number(cluster.leases) : '–', plural(cluster.leases, 'lease')],
  ])
}

function lastSeen(member, now) {
  return member.last_seen > 0 ? `${time(member.last_seen)}, ${duration(now - member.last_seen)} ago` : 'not since this gateway started'
}

function memberCard(m, now) {
  const silent = m.name && Number(m.last_seen) < Number(now)
  const down = m.state.Down
  const facts = Object.entries({
    'Last seen': silent && lastSeen(m, now),
    'ID': m.id,
    'Peer': down && visible(m.peer_urls.join(', ')),
    'Log': m.raft_running && `term ${m.term}, committed ${number(m.commit)}`,
    'Retained': m.raft_running && count(m.log_entries, 'entry', 'entries'),
    'Store': m.engine && `applied ${number(m.applied)}, ${number(m.behind)} behind`,
    'Disk': m.engine && `${size(m.disk_bytes)}, ${m.engine}${m.scrubbing ? ', scrubbing' : ''}`,
    'Release': m.release,
  }).filter(([, value]) => value)
  return el(`section.card.${down ? 'down' : m.role}`,
    el('h2', el('span', visible(m.name) || 'Not started'),
      m.lessor && el('span.badge', 'primary lessor'),
      m.running_repair && el('span.badge.warn', 'repairing'),
      down ? el('span.badge.bad', 'down') : el(m.role === 'leader' ? 'span.badge.accent' : 'span.badge', m.role)),
    el(m.state.Healthy ? 'p.member-state.soft' : 'p.member-state.bad', visible(m.state.Text)),
    el('dl', facts.map(([name, value]) => [el('dt', name), el('dd', value)])),
    m.repairs.map(fact => el('p.soft', `This member ${fact}`)))
}

function gatewayTable(gateways) {
  const load = g => ['connections', 'requests', 'events'].map(figure => g.load ? number(g.load[figure]) : '–')
  const rows = gateways.map(g => [g.name, g.member, g.client_urls.join(', '), number((g.load ?? g).watchers), ...load(g), ...cacheCells(g.load?.cache)].map(visible))
  const titles = ['Name', 'Member', 'Client URLs', '>Watchers', '>Connections', '>Requests/s', '>Events/s', '>Cache hits', '>Cache fill']
  return table(titles, rows, 'No gateway is registered.')
}

// percent rounds down, so that 100% means all.
const percent = (part, whole) => whole > 0 ? `${Math.floor(part / whole * 100)}%` : '–'

function cacheCells(cache) {
  if (!cache) return ['–', '–']
  return [percent(cache.hits, cache.hits + cache.misses), `${percent(cache.bytes, cache.capacity_bytes)} of ${size(cache.capacity_bytes)}`]
}
