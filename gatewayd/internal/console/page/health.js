// Explains a gatewaypb.Cluster in words.

import { count } from './format.js'

export const isVoter = member => member.role === 'leader' || member.role === 'follower'

// health returns a level (good, warn or bad), a title, the count of running voters, and what that count means.
export function health(cluster) {
  const voters = cluster.members.filter(isVoter)
  const running = voters.filter(m => m.raft_running)
  const expected = cluster.members.filter(m => m.role !== 'learner').length // includes members that are joining
  const quorum = Math.floor(voters.length / 2) + 1
  const tolerated = running.length - quorum
  const result = (level, title, meaning) => ({ level, title, meaning, members: `${running.length} of ${count(expected, 'member')}` })

  if (!running.length) return result('bad', 'Unreachable', 'This gateway reaches no voting member. The members are down, or the gateway is cut off.')
  if (tolerated < 0) return result('bad', 'No quorum', `Writes and linearizable reads fail until ${count(quorum, 'member')} respond.`)
  if (!running.some(m => m.role === 'leader')) return result('bad', 'No leader', 'A quorum responds, but no leader does. Writes wait for an election.')
  if (!cluster.members.some(m => m.engine)) return result('bad', 'No store', 'The cluster has a quorum, but no store responds. Requests fail.')

  const meaning = tolerated
    ? `The cluster has a quorum, and tolerates the failure of ${count(tolerated, 'member')}.`
    : 'The cluster has a quorum, but the next failure of a member stops all writes.'
  if (cluster.alarms.length) return result('bad', 'Alarm', meaning)
  const degraded = running.length < expected || cluster.members.some(m => m.trouble) || voters.some(m => m.waits)
  return degraded ? result('warn', 'Degraded', meaning) : result('good', 'Healthy', meaning)
}
