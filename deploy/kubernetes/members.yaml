# The members. Each pod runs all daemons of one member, because they share a disk, a lifecycle and an address.
# The gateways scale separately; see gateways.yaml.
apiVersion: v1
kind: Service
metadata:
  name: quartet-members
  labels: {app.kubernetes.io/component: member}
spec:
  clusterIP: None
  # Members must resolve each other's names before any of them is ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/component: member}
  ports:
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quartet
  labels: {app.kubernetes.io/component: member}
spec:
  serviceName: quartet-members
  # --initial-cluster must list every replica; see "Change the number of members" in README.md.
  replicas: 3
  # The pods start in parallel, because a new cluster forms only when all its members run.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/component: member}
  template:
    metadata:
      labels: {app.kubernetes.io/component: member}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/component: member}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/component: member}
      containers:
        - name: member
          image: quartet
          args:
            - member
            - --self-heal
            - --name=$(POD_NAME)
            - --data-dir=/data
            - --initial-cluster=quartet-0=https://quartet-0.quartet-members:2380,quartet-1=https://quartet-1.quartet-members:2380,quartet-2=https://quartet-2.quartet-members:2380
            - --initial-advertise-peer-urls=https://$(POD_NAME).quartet-members:2380
            - --listen-peer-urls=https://0.0.0.0:2380
            # Clients use the gateways. This listener is only for `kubectl exec`.
            - --listen-client-urls=https://127.0.0.1:2379
            - --advertise-client-urls=https://quartet.$(POD_NAMESPACE).svc:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --cert-file=/certs/server/tls.crt
            - --key-file=/certs/server/tls.key
            - --trusted-ca-file=/certs/server/ca.crt
            - --client-cert-auth
            - --peer-cert-file=/certs/peer/tls.crt
            - --peer-key-file=/certs/peer/tls.key
            - --peer-trusted-ca-file=/certs/peer/ca.crt
            - --peer-client-cert-auth
            - --peer-cert-allowed-cn=quartet-member
            # Peers are verified by CA and common name, because a certificate cannot list the changing IPs of pods.
            - --peer-skip-client-san-verification
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # A member that lacks a quorum or waits for its repair is not ready, but a restart would not help.
          # Only a failing /livez causes a restart.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 15
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            # The memory budget is three quarters of this limit.
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: server, mountPath: /certs/server, readOnly: true}
            - {name: peer, mountPath: /certs/peer, readOnly: true}
      volumes:
        - name: server
          secret: {secretName: quartet-server, defaultMode: 0440}
        - name: peer
          secret: {secretName: quartet-peer, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quartet-members
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: member}
