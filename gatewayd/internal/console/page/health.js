// Explains a gatewaypb.Cluster in words.

import { count } from './format.js'

export const isVoter = member => member.role === 'leader' || member.role === 'follower'

// trouble describes what is wrong with a member, and is falsy for a healthy member.
export const trouble = m => m.trouble || isVoter(m) && m.waits

// levels has the style of each severity of a finding, and titles the headline for each kind with the severity "page".
export const levels = { page: 'bad', ticket: 'warn', warning: 'warn', info: 'good' }
const titles = { quorum: 'No quorum at this gateway', leader: 'No leader at this gateway', history: 'Two histories', stores: 'No store', writes: 'Writes fail', alarm: 'Alarm', outage: 'Locks no longer expire' }

// health returns a level (good, warn or bad), a title, the count of running voters, and what that count means.
export function health(cluster) {
  const voters = cluster.members.filter(isVoter)
  const running = voters.filter(m => m.raft_running)
  const expected = cluster.members.filter(m => m.role !== 'learner').length // includes members that are joining
  const quorum = Math.floor(voters.length / 2) + 1
  const stores = cluster.members.filter(m => m.engine && !m.trouble.startsWith('fenced')).length
  const tolerated = Math.min(running.length - quorum, stores - 1)
  const result = (level, title, meaning) => ({ level, title, meaning, members: `${running.length} of ${count(expected, 'member')}` })

  const [worst] = cluster.findings
  if (worst?.severity === 'page') return result('bad', titles[worst.kind] ?? 'Requests fail', '')
  const meaning = tolerated > 0
    ? `The cluster has a quorum, and tolerates the failure of ${count(tolerated, 'member')}.`
    : `The cluster has a quorum, but ${running.length > quorum ? 'only one store is serving' : 'the next failure of a member stops all writes'}.`
  return worst?.severity === 'ticket' ? result('warn', 'Degraded', meaning) : result('good', 'Healthy', meaning)
}
