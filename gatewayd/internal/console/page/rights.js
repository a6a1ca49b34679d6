// Where the signed-in user may write. This only decides which buttons appear, because the API checks every write.

import { get } from './api.js'

const everything = { key: '', end: '\0' }

const contains = ({ key, end }, name) => end ? name >= key && (end === '\0' || name < end) : name === key

async function writableRanges(signal) {
  const { token, user } = sessionStorage
  const account = token && await get('access', { user, search: user }, signal).catch(() => null) // unknown without a quorum
  if (!account?.Restricted) return [everything]
  const permissions = account.Roles.flatMap(role => role.Permissions ?? [])
  return permissions.filter(p => p.permType > 0).map(p => ({ key: atob(p.key ?? ''), end: atob(p.range_end ?? '') }))
}

// loadRights returns tests for a key and for any key under a prefix. Both are false in a read-only console.
export async function loadRights(signal) {
  const settings = await get('settings', {}, signal).catch(() => null) // the list of keys shows the failure
  const ranges = settings?.Writes ? await writableRanges(signal) : []
  return {
    mayWrite: key => ranges.some(range => contains(range, key)),
    mayWriteUnder: prefix => ranges.some(range => range.key.startsWith(prefix) || contains(range, prefix)),
  }
}
