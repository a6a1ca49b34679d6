{{- $name := include "quartet.name" . }}
{{- $scheme := include "quartet.scheme" . }}
{{- $selector := include "quartet.selector" (list . "member") }}
{{- $restore := .Values.restore }}
{{- if and $restore.from $restore.existingClaim }}{{ fail "restore.from and restore.existingClaim exclude each other" }}{{ end }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members") }}
{{- if not (contains (print "=" $scheme "://") .data.list) }}
{{- fail "an upgrade cannot turn TLS on or off; install another release with migrate.from" }}
{{- end }}
{{- end -}}
apiVersion: v1
kind: Service
{{ include "quartet.metadata" (list . "-members" "member") }}
spec:
  clusterIP: None
  # Members must resolve each other's names before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
---
# Each start of a member reads the current list, and a change of the list restarts no member.
apiVersion: v1
kind: ConfigMap
{{ include "quartet.metadata" (list . "-members" "member") }}
data:
  list: {{ include "quartet.initialCluster" . }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "quartet.metadata" (list . "" "member") }}
  annotations:
    checksum/pod-template: {{ include "quartet.memberChecksum" . | quote }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ if .Values.migrate.from }}0{{ else }}{{ .Values.members }}{{ end }}
  # A new cluster forms only when all its members run. Do not add minReadySeconds: with this policy, an upgrade
  # replaces all pods at once that have been ready for less than that time.
  podManagementPolicy: Parallel
  {{- /* Do not add updateStrategy: users pause a rollout with that field, and an upgrade must not reset it. */}}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  {{- block "quartet.memberTemplate" . }}
  {{- $name := include "quartet.name" . }}
  {{- $scheme := include "quartet.scheme" . }}
  {{- $restore := .Values.restore }}
  template: {{- include "quartet.pod" (list . "member") | nindent 4 }}
            - name: POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            - name: MEMBERS
              valueFrom: {configMapKeyRef: {name: {{ $name }}-members, key: list}}
            {{- include "quartet.clientEnv" (list . "QUARTET" "ETCDCTL") }}
            {{- include "quartet.items" .Values.extraEnv }}
          {{- with $restore.envSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          args:
            - member
            - --self-heal
            # A removed member joins again with its old volume, but only in a new pod.
            - --rejoin-token=$(POD_UID)
            - --name=$(POD_NAME)
            - --data-dir=/data
            - --initial-cluster=$(MEMBERS)
            - --initial-advertise-peer-urls={{ $scheme }}://$(POD_NAME).{{ $name }}-members:2380
            - --listen-peer-urls={{ $scheme }}://0.0.0.0:2380
            - --listen-client-urls={{ $scheme }}://0.0.0.0:2379
            {{- if .Values.gateways.enabled }}
            - --advertise-client-urls={{ include "quartet.podURL" . }}
            {{- else }}
            - --advertise-client-urls={{ $scheme }}://$(POD_NAME).{{ $name }}-members.$(POD_NAMESPACE).svc:2379
            {{- end }}
            - --quota-backend-bytes={{ include "quartet.quota" . }}
            {{- with .Values.engine }}
            - {{ print "--engine=" . | quote }}
            {{- end }}
            - --auto-compaction-mode={{ .Values.compaction.mode }}
            - --auto-compaction-retention={{ toJson .Values.compaction.retention | trimAll "\"" }}
            {{- include "quartet.serverArgs" . }}
            {{- if include "quartet.tls" . }}
            - --peer-cert-file=/certs/peer/tls.crt
            - --peer-key-file=/certs/peer/tls.key
            - --peer-trusted-ca-file=/certs/peer/ca.crt
            - --peer-client-cert-auth
            - {{ print "--peer-cert-allowed-cn=" .Values.tls.peerName | quote }}
            # A certificate cannot list the changing IP addresses of pods.
            - --peer-skip-client-san-verification
            {{- else if or .Values.networkPolicy.enabled .Values.gateways.enabled }}
            # A lone member with auth would refuse the gateways and the members that an upgrade adds.
            - --allow-unauthenticated-peers
            {{- end }}
            {{- if or $restore.from $restore.existingClaim }}
            - {{ print "--restore-from=" ($restore.from | default "/restore/backups") | quote }}
            {{- end }}
            {{- if $restore.identitySecret }}
            - --restore-identity-file=/secrets/restore/identity
            {{- end }}
            {{- include "quartet.items" .Values.extraArgs }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          {{- include "quartet.serving" . }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          {{- include "quartet.resizePolicy" . }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- include "quartet.secretMounts" (list . "server" "peer" "client") }}
            {{- if $restore.identitySecret }}
            - {name: identity, mountPath: /secrets/restore, readOnly: true}
            {{- end }}
            {{- if $restore.existingClaim }}
            - {name: restore, mountPath: /restore}
            {{- end }}
      volumes:
        {{- include "quartet.secretVolumes" (list . "server" "peer" "client") }}
        {{- with $restore.identitySecret }}
        - {name: identity, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- with $restore.existingClaim }}
        - {name: restore, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
  {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "quartet.claim" .Values.persistence | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "quartet.metadata" (list . "-members" "member") }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
---
{{- $serving := ternary "gateway" "member" .Values.gateways.enabled }}
apiVersion: v1
kind: Service
{{ include "quartet.metadata" (list . "" $serving) }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "quartet.selector" (list . $serving) | nindent 4 }}
  ports:
    - {name: client, port: 2379}
