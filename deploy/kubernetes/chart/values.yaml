# The number of members: 1, 3 or 5. "helm upgrade" grows or shrinks the cluster.
members: 3
# Runs the removal of surplus members at every upgrade. Set it for a shrink with a tool that uses "helm template".
alwaysRemoveMembers: false

image:
  repository: quartet
  tag: latest
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of Secrets

# The name of the client Service, and the prefix of all other names. The default is derived from the release's name.
fullnameOverride: ""
clusterDomain: cluster.local
# false omits the release from all selectors, as in the plain manifests. It cannot be changed after the installation.
selectByRelease: true

# The volume of each member. Neither value can be changed by an upgrade.
persistence:
  size: 8Gi
  storageClass: ""
# The limit of the keys and their history, in bytes or as a size such as 2GiB.
# "auto" is a quarter of the volume less 1 GiB, and 0 is no limit.
quotaBytes: auto
# The storage engine of the members, such as badger or pebble. A change swaps the engine of one member after the other.
# Empty keeps the engine that each volume has, and is badger for a new volume.
engine: ""
compaction:
  mode: periodic # or revision
  retention: 1h # a duration or a number of revisions; 0 disables automatic compaction

# These three values apply to the members. The memory budget is three quarters of the limit.
# A member or a gateway restarts when its memory is resized in place, so resize one pod at a time.
resources:
  requests: {cpu: 100m, memory: 512Mi}
  limits: {memory: 2Gi}
extraArgs: []
extraEnv: []

# "required" never puts two members on one node. Use it in production.
spread: preferred
# These values apply to all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
serviceAccountName: ""
podAnnotations: {}
podLabels: {}
# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

service:
  type: ClusterIP # NodePort and LoadBalancer require networkPolicy.clients or networkPolicy.allClients
  annotations: {}

# With gateways, the client Service leads to them instead of the members.
gateways:
  enabled: false
  replicas: 2 # with autoscaling, the minimum
  autoscaling:
    enabled: false
    maxReplicas: 10
    cpuPercent: 70 # of the request, which must leave room for the writes that every gateway receives
  resources:
    requests: {cpu: 500m, memory: 256Mi}
    limits: {memory: 2Gi}
  extraArgs: []

tls:
  # "off", generated, existing or cert-manager. An upgrade cannot turn TLS on or off.
  mode: "off"
  # Whether clients need a certificate.
  clientCertAuth: true
  # The Secrets have the keys tls.crt, tls.key and ca.crt. The defaults are NAME-server, NAME-peer and NAME-client.
  secrets: {server: "", peer: "", client: ""}
  # The common name of the peer certificate.
  peerName: quartet-member
  # Further DNS names of the server certificate.
  extraHosts: []
  # The issuer for cert-manager, such as {kind: Issuer, name: internal}. The default is a new CA.
  # WARNING: with a shared ClusterIssuer, any namespace can issue itself a certificate for the user root or for a member.
  issuerRef: {}

auth:
  # A Secret with the password of the user root. It enables auth.
  existingSecret: ""
  passwordKey: password

backup:
  enabled: false
  # An s3:// URL. The default is the backup's volume, which also holds its temporary files.
  to: ""
  # A Secret with variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  envSecret: ""
  # Public keys of age.
  encryptTo: []
  retention: 168h
  persistence:
    size: 100Gi
    storageClass: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  extraArgs: []

# The backup that is restored if all members are empty.
restore:
  # An s3:// URL.
  from: ""
  # In place of a URL, the claim of a backup's volume. All members mount it. Unless it is ReadWriteMany, restore with
  # members=1 and backup.enabled=false, and then clear this value.
  existingClaim: ""
  envSecret: ""
  # A Secret with private keys of age under the key "identity".
  identitySecret: ""

# While "from" is set, no member runs, and a Job copies a running etcd to each member's volume.
migrate:
  # The client URLs of all etcd members.
  from: []
  # The password of etcd's user root.
  existingSecret: ""
  passwordKey: etcd-root-password
  # A Secret with a client certificate for etcd: tls.crt, tls.key and ca.crt.
  tlsSecret: ""

# The policies have no effect unless the cluster's network plugin enforces them.
networkPolicy:
  enabled: true
  # Admit every address to the client port, whatever "clients" lists. The other ports stay restricted.
  allClients: false
  # The peers that may reach the client port and the metrics port, as in the "from" of a NetworkPolicy.
  # An empty list admits the pods of the release's namespace, which is [{podSelector: {}}].
  clients: []
  monitoring:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}

monitoring:
  podMonitor: false
  alerts: false # requires podMonitor
  dashboards: false
  # Labels by which the Prometheus operator selects the PodMonitor and the rules.
  labels: {}
