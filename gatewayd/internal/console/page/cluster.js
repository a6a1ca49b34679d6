// Polls the cluster's status for the header and the overview, and keeps the last status when a request fails.

import { get, poll } from './api.js'
import { byID } from './dom.js'
import { health } from './health.js'

// status has the properties cluster, samples and error. It emits "change".
export const status = new EventTarget()

function publish(changes, level, text) {
  Object.assign(status, changes).dispatchEvent(new Event('change'))
  byID('state').className = `badge ${level}`
  if (byID('state').textContent !== text) byID('state').textContent = text // screen readers announce every assignment
}

export function watchCluster(signal) {
  publish({ cluster: null, error: null }, '', '')
  poll(signal, async () => {
    const { Cluster, Samples } = await get('cluster', {}, signal)
    const { level, title, members } = health(Cluster)
    publish({ cluster: Cluster, samples: Samples ?? [], error: null }, level, level === 'bad' ? title : members)
  }, error => {
    if (error.status === 403) publish({ cluster: null, error }, '', '')
    else publish({ error }, 'bad', error.status ? 'Status unavailable' : 'Not responding')
  })
}
