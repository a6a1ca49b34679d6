// Requests to the gateway. A failed request throws an Error whose status is the HTTP status, if there was a response.

import { query } from './address.js'
import { byteArray, toBytes } from './text.js'

const pollMillis = 2000
const timeoutMillis = 8000 // longer than the gateway's own timeout
const writeTimeoutMillis = 35000 // likewise

// session emits "end" when the user must sign in again.
export const session = new EventTarget()

async function send(path, options) {
  const response = await fetch('api/' + path, options).catch(() => {
    throw new Error('The gateway is not responding')
  })
  if (response.ok) return response
  const message = (await response.text()).trim().replace('etcdserver: ', '').replace(/^./, first => first.toUpperCase())
  throw Object.assign(new Error(message), { status: response.status })
}

export async function signIn(credentials) {
  const response = await send('login', { method: 'POST', body: JSON.stringify(credentials), signal: AbortSignal.timeout(timeoutMillis) })
  sessionStorage.token = await response.json()
  sessionStorage.user = toBytes(credentials.Name)
}

// request returns a Response, and has no timeout. options are those of fetch.
export async function request(path, params, signal, options) {
  try {
    return await send(path + query(params), { ...options, signal, headers: { Authorization: sessionStorage.token ?? '' } })
  } catch (err) {
    if (err.status === 401) session.dispatchEvent(new Event('end'))
    throw err
  }
}

export async function get(path, params, signal, timeout = timeoutMillis) {
  const response = await request(path, params, AbortSignal.any([signal, AbortSignal.timeout(timeout)]))
  return response.json()
}

// write puts a value, or deletes the key if the value is null. The key's last change must be at revision, which is 0
// for a new key. The key and the value are byte strings.
export async function write(key, revision, value) {
  const options = value === null ? { method: 'DELETE' } : { method: 'PUT', body: byteArray(value) }
  const response = await request('key', { key, revision: String(revision) }, AbortSignal.timeout(writeTimeoutMillis), options)
  return response.json()
}

// poll repeats step until signal aborts or permission is denied. It pauses while the browser tab is hidden.
export async function poll(signal, step, onError) {
  while (!signal.aborted) {
    try {
      await step()
    } catch (err) {
      if (!signal.aborted) onError(err)
      if (err.status === 403) return
    }
    await new Promise(resolve => setTimeout(() => requestAnimationFrame(resolve), pollMillis))
  }
}
