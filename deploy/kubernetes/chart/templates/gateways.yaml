{{- if .Values.gateways.enabled }}
{{- $name := include "quartet.name" . }}
{{- $selector := include "quartet.selector" (list . "gateway") }}
{{- $gateways := .Values.gateways -}}
apiVersion: apps/v1
kind: Deployment
{{ include "quartet.metadata" (list . "-gateway" "gateway") }}
spec:
  {{- if not $gateways.autoscaling.enabled }}
  replicas: {{ $gateways.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template: {{- include "quartet.pod" (list . "gateway") | nindent 4 }}
          args:
            - gatewayd
            - --name=$(POD_NAME)
            - --consensus={{ regexReplaceAll "[^,]*://" (include "quartet.initialCluster" .) "" }}
            - --client-listen={{ include "quartet.scheme" . }}://0.0.0.0:2379
            - --advertise-client-urls={{ include "quartet.podURL" . }}
            # etcd's Go clients reconnect periodically, which spreads them over new gateways.
            - --max-connection-age=2m
            {{- include "quartet.serverArgs" . }}
            {{- if include "quartet.tls" . }}
            - --tls-cert=/certs/peer/tls.crt
            - --tls-key=/certs/peer/tls.key
            - --tls-ca=/certs/peer/ca.crt
            {{- end }}
            {{- include "quartet.items" $gateways.extraArgs }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: metrics, containerPort: 2381}
          {{- include "quartet.serving" . }}
          resources: {{- toYaml $gateways.resources | nindent 12 }}
          {{- include "quartet.resizePolicy" . }}
          volumeMounts: {{- include "quartet.secretMounts" (list . "server" "peer") }}
      volumes: {{- include "quartet.secretVolumes" (list . "server" "peer") }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "quartet.metadata" (list . "-gateway" "gateway") }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- if $gateways.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
{{ include "quartet.metadata" (list . "-gateway" "gateway") }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}-gateway}
  minReplicas: {{ $gateways.replicas }}
  maxReplicas: {{ $gateways.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ $gateways.autoscaling.cpuPercent }}}
  behavior:
    scaleDown:
      # The clients of a removed gateway must reconnect.
      stabilizationWindowSeconds: 600
{{- end }}
{{- end }}
