# A target accepts only one writer. A StatefulSet starts no second pod while the first one may still run.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quartet-backup
  labels: {app.kubernetes.io/component: backup}
spec:
  replicas: 1
  serviceName: quartet-backup
  selector:
    matchLabels: {app.kubernetes.io/component: backup}
  template:
    metadata:
      labels: {app.kubernetes.io/component: backup}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: backup
          image: quartet
          args:
            - backup
            - run
            - --endpoints=https://quartet.$(POD_NAMESPACE).svc:2379
            - --cacert=/certs/client/ca.crt
            - --cert=/certs/client/tls.crt
            - --key=/certs/client/tls.key
            - --to=/data/backups
            - --temp-dir=/data
            - --metrics-listen=0.0.0.0:2381
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: metrics, containerPort: 2381}
          # No probe uses /health. A restart does not help a backup whose source or target is down.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 15
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: client, mountPath: /certs/client, readOnly: true}
      volumes:
        - name: client
          secret: {secretName: quartet-backup, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
apiVersion: v1
kind: Service
metadata:
  name: quartet-backup
  labels: {app.kubernetes.io/component: backup}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/component: backup}
  ports:
    - {name: metrics, port: 2381}
---
# The backup may connect only to the gateways. For an S3 target, add an egress rule for the bucket's endpoint.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quartet-backup
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/component: backup}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports: [{port: metrics}]
  egress:
    - to:
        - podSelector:
            matchLabels: {app.kubernetes.io/component: gateway}
      ports: [{port: client}]
    - to:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: kube-system}
      ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
