// Explains a gatewaypb.Cluster in words.

import { count } from './format.js'

export const isVoter = member => member.role === 'leader' || member.role === 'follower'

// behindMax is the number of log entries that a healthy store may lack under load.
const behindMax = 1000

// trouble describes what is wrong with a member, and is falsy for a healthy member.
export const trouble = m => m.trouble || isVoter(m) && (m.waits || m.engine && m.behind > behindMax && 'store is behind the log')

// health returns a level (good, warn or bad), a title, the count of running voters, and what that count means.
export function health(cluster) {
  const voters = cluster.members.filter(isVoter)
  const running = voters.filter(m => m.raft_running)
  const expected = cluster.members.filter(m => m.role !== 'learner').length // includes members that are joining
  const quorum = Math.floor(voters.length / 2) + 1
  const stores = cluster.members.filter(m => m.engine && !m.trouble.startsWith('fenced')).length
  const tolerated = Math.min(running.length - quorum, stores - 1)
  const result = (level, title, meaning) => ({ level, title, meaning, members: `${running.length} of ${count(expected, 'member')}` })

  if (!running.length) return result('bad', 'Unreachable', 'This gateway reaches no voting member. The members are down, or the gateway is cut off.')
  if (running.length < quorum) return result('bad', 'No quorum', `Writes and linearizable reads fail until ${count(quorum, 'member')} respond.`)
  if (!running.some(m => m.role === 'leader')) return result('bad', 'No leader', 'A quorum responds, but no leader does. Writes wait for an election.')
  if (!stores) return result('bad', 'No store', 'The cluster has a quorum, but no store is serving. Requests fail.')

  const meaning = tolerated
    ? `The cluster has a quorum, and tolerates the failure of ${count(tolerated, 'member')}.`
    : `The cluster has a quorum, but ${running.length > quorum ? 'only one store is serving' : 'the next failure of a member stops all writes'}.`
  if (cluster.alarms.length) return result('bad', 'Alarm', meaning)
  if (cluster.outages?.some(o => o.process === 'leased')) return result('bad', 'Locks no longer expire', meaning)
  const degraded = running.length < expected || cluster.members.some(trouble) || cluster.outages?.length > 0
  return degraded ? result('warn', 'Degraded', meaning) : result('good', 'Healthy', meaning)
}
