# Generated from the chart by generate.sh.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quartet-gateway
  namespace: "quartet"
  labels:
    app.kubernetes.io/component: gateway
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/component: gateway
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quartet-gateway
  namespace: "quartet"
  labels:
    app.kubernetes.io/component: gateway
spec:
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      app.kubernetes.io/component: gateway
  template:
    metadata:
      labels:
        app.kubernetes.io/component: gateway
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/component: gateway
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/component: gateway
      containers:
        - name: gateway
          image: "quartet:latest"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          args:
            - gatewayd
            - --name=$(POD_NAME)
            - --consensus=quartet-0.quartet-members:2380,quartet-1.quartet-members:2380,quartet-2.quartet-members:2380
            - --client-listen=https://0.0.0.0:2379
            - --advertise-client-urls=https://quartet.$(POD_NAMESPACE).svc:2379
            # etcd's Go clients reconnect periodically, which spreads them over new gateways.
            - --max-connection-age=2m
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --cert-file=/certs/server/tls.crt
            - --key-file=/certs/server/tls.key
            - --trusted-ca-file=/certs/server/ca.crt
            - --client-cert-auth
            - --tls-cert=/certs/peer/tls.crt
            - --tls-key=/certs/peer/tls.key
            - --tls-ca=/certs/peer/ca.crt
          ports:
            - {name: client, containerPort: 2379}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 15
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          lifecycle:
            # The Service stops sending new connections to this pod before the process exits.
            preStop: {sleep: {seconds: 5}}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 512Mi
          # The process reads its memory limit only at startup.
          resizePolicy:
            - {resourceName: cpu, restartPolicy: NotRequired}
            - {resourceName: memory, restartPolicy: RestartContainer}
          volumeMounts:
            - {name: server, mountPath: /certs/server, readOnly: true}
            - {name: peer, mountPath: /certs/peer, readOnly: true}
      volumes:
        - name: server
          secret:
            secretName: "quartet-server"
            defaultMode: 0440
        - name: peer
          secret:
            secretName: "quartet-peer"
            defaultMode: 0440
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: quartet-gateway
  namespace: "quartet"
  labels:
    app.kubernetes.io/component: gateway
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: quartet-gateway}
  minReplicas: 2
  maxReplicas: 10
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: 70}
  behavior:
    scaleDown:
      # The clients of a removed gateway must reconnect.
      stabilizationWindowSeconds: 600
