// Addresses have the form #/view?name=value. Values are byte strings (text.js), so any key can be in an address.

import { hexByte } from './text.js'

const encode = bytes => String(bytes).replace(/[^\w/.~-]/g, byte => '%' + hexByte(byte))

export const decode = text => text.replaceAll('+', ' ').replace(/%([\da-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)))

// query encodes the parameters that are not empty.
export function query(params) {
  const pairs = Object.entries(params).filter(([, value]) => value).map(([name, value]) => `${name}=${encode(value)}`)
  return pairs.length ? '?' + pairs.join('&') : ''
}

export const address = (view, params = {}) => `#/${view}${query(params)}`

export const keyAddress = key => address('keys', { prefix: key.slice(0, key.lastIndexOf('/') + 1), key })

export function current() {
  const pairs = [...location.hash.matchAll(/[?&](\w+)=([^&]*)/g)].map(([, name, value]) => [name, decode(value)])
  return { view: location.hash.match(/^#\/([^?]+)/)?.[1] ?? 'overview', params: Object.fromEntries(pairs) }
}
