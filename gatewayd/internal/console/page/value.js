// One key: its value, its history, and the difference between a version and its predecessor.

import { address } from './address.js'
import { get } from './api.js'
import { code, diffCode } from './code.js'
import { el, fill, link } from './dom.js'
import { deleteKey, editKey, restoreKey } from './edit.js'
import { number, size } from './format.js'
import { keyText, toBytes } from './text.js'
import { card, failure, table, tabs } from './widgets.js'

// keyDetails uses the params key, revision, format and show. The buttons appear when the promise rights resolves.
export async function keyDetails(params, rights, signal) {
  const addressWith = changes => address('keys', { ...params, ...changes })
  const loading = get('value', { key: params.key, revision: params.revision }, signal)
  const [value, content, versions] = await Promise.all([
    loading.catch(() => null),
    loading.then(value => valueContent(value, params, addressWith, signal)).catch(failure),
    get('key', { key: params.key }, signal),
  ])
  const latest = params.revision ? versions[0] : value
  const actions = el('span#actions')
  const readOnly = el('span.badge', 'read-only for you')
  if (value?.Exact !== undefined) rights.then(({ mayWrite }) => fill(actions, mayWrite(params.key) ? editButtons(params.key, value, latest) : readOnly))
  const title = [
    el('span.key', keyText(params.key)),
    value && !latest && el('span.badge.bad', 'deleted'),
    params.revision && latest && el('span.soft', link(addressWith({ revision: '', show: '' }), 'Current value')),
    actions,
  ]
  return [card('value', title, content), versions.length > 0 && historyCard(versions, params.revision, addressWith)]
}

// editButtons offers the writes for the shown version. latest is the key's current version, unless the key is deleted.
function editButtons(key, value, latest) {
  if (value.Modified !== latest?.Modified) return el('button#restore', { onclick: () => restoreKey(key, value, latest) }, 'Restore this version')
  return [el('button#edit', { onclick: () => editKey(key, value) }, 'Edit'), el('button#delete', { onclick: () => deleteKey(key, value) }, 'Delete')]
}

async function valueContent(value, { key, format, show = 'Value' }, addressWith, signal) {
  const previous = show === 'Changes' && await predecessor(key, value, signal)
  const formats = value.Renderings.map(r => r.Format).filter(name => !previous || rendering(previous, name))
  if (!formats.includes(format)) format = formats[0]
  const after = rendering(value, format)
  const before = previous && rendering(previous, format)
  return [
    facts(value),
    el('div.toolbar',
      tabs('Content', ['Value', 'Changes'], show, show => addressWith({ show })),
      tabs('Format', formats, format, format => addressWith({ format }))),
    (after.Cut || before?.Cut) && el('p.notice.warn', `The value is cut: only its start is ${before ? 'compared' : 'shown'}. Use etcdctl get for the whole value.`),
    show === 'Changes' && el('p.soft', comparison(value, previous)),
    before ? diffCode(before, after) : code(after),
  ]
}

const rendering = (value, format) => value.Renderings.find(r => r.Format === format)

// predecessor returns null for the first version, and if the previous version is compacted.
async function predecessor(key, value, signal) {
  if (value.Version === 1) return null
  try {
    return await get('value', { key, revision: value.Modified - 1 }, signal)
  } catch (err) {
    if (err.status === 400) return null
    throw err
  }
}

function comparison(value, previous) {
  if (previous) return `Changes from version ${number(previous.Version)} to version ${number(value.Version)}`
  return value.Version === 1 ? 'This is the first version.' : 'The previous version is compacted.'
}

function facts(value) {
  const object = value.Kubernetes
  const short = text => keyText(toBytes(text))
  const parts = [`Version ${number(value.Version)}`, size(value.ValueSize), `revision ${number(value.Modified)}`, `created at revision ${number(value.Created)}`]
  if (value.Lease) parts.push(`lease ${value.Lease}`)
  return [
    object && el('p#object', el('span.badge.accent', short(object.Kind)), ' ',
      short([object.Namespace, object.Name].filter(Boolean).join('/')), ' ', el('span.soft', short(object.APIVersion))),
    el('p.soft', parts.join(' · ')),
  ]
}

function historyCard(versions, revision, addressWith) {
  const selected = versions.find(v => !revision || v.Modified <= Number(revision))
  const oldest = versions.at(-1)
  const rows = versions.map(v => [
    [link(addressWith({ revision: v.ReadAt, show: 'Changes' }), `Version ${number(v.Version)}`), ' ', v === selected && el('span.badge', 'shown')],
    number(v.Modified), size(v.ValueSize),
  ])
  return card('history', 'History', table(['Version', '>Revision', '>Size'], rows),
    oldest.Version > 1 && el('p.soft', 'Older versions are compacted or exceed the length of this list.'))
}
