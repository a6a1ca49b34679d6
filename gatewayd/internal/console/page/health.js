// Styles the health of a gatewaypb.Cluster, which the gateway has judged.

export const isVoter = member => member.role === 'leader' || member.role === 'follower'

// trouble describes what is wrong with a member, and is falsy for a healthy member.
export const trouble = m => m.trouble || isVoter(m) && m.waits

// levels has the style of each severity of a finding, and of each verdict.
export const levels = { page: 'bad', ticket: 'warn', warning: 'warn', info: 'good', Failing: 'bad', Degraded: 'warn', Healthy: 'good' }

// health returns the verdict with its style. Behind a balancer, a gateway of release 0.8.0 or older may send none.
export function health({ verdict }) {
  const { state, summary, redundancy } = verdict ?? { state: 'Unknown', summary: 'an older gateway has responded' }
  return { level: levels[state] ?? 'warn', title: state, summary, redundancy }
}
