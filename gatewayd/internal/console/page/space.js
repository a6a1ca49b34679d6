// Usage reports. A report walks all keys of its prefix, so the page requests one at a time and reuses recent reports.

import { get, session } from './api.js'

const reportsMax = 16
const reuseMillis = 300_000
const timeoutMillis = 125_000 // longer than the gateway's own timeout

let reports = [] // newest first
let queue = Promise.resolve()

export function forgetUsage() {
  reports = []
}
session.addEventListener('end', forgetUsage)

const recent = () => reports.filter(report => Date.now() - report.received < reuseMillis)

function inTurn(task) {
  const result = queue.then(task)
  queue = result.catch(() => {}) // the caller handles the error
  return result
}

async function measure(prefix, signal) {
  const report = { ...await get('usage', { prefix }, signal, timeoutMillis), prefix, received: Date.now() }
  reports = [report, ...recent()].slice(0, reportsMax)
  return report
}

// usageOf returns the gatewaypb.UsageReport of a prefix.
export const usageOf = (prefix, signal) => inTurn(() => recent().find(report => report.prefix === prefix) ?? measure(prefix, signal))

function descend(space, prefix) {
  if (!space || atob(space.name) === prefix) return space
  return descend(space.children.find(child => prefix.startsWith(atob(child.name))), prefix)
}

// spaceOf returns the gatewaypb.Space of a prefix, if possible from the report of an ancestor.
export function spaceOf(prefix, withChildren, signal) {
  const suffices = space => space && (!withChildren || space.children.length)
  return inTurn(async () => recent().map(report => descend(report.total, prefix)).find(suffices) ?? (await measure(prefix, signal)).total)
}
