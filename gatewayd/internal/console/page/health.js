// Styles the health of a gatewaypb.Cluster, which the gateway has judged with package diagnosis.

export const isVoter = member => member.role === 'leader' || member.role === 'follower'

// lacksQuorum is diagnosis.LacksQuorum.
export const lacksQuorum = cluster => cluster.findings.some(f => f.name === 'quorum')

// levels has the style of each severity of a finding, and of each verdict.
export const levels = { page: 'bad', ticket: 'warn', warning: 'warn', info: 'good', Failing: 'bad', Degraded: 'warn', Healthy: 'good' }
