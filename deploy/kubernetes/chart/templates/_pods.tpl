{{- /* The beginning of every pod, up to its only container. Takes the root context and the component. */ -}}
{{- define "quartet.pod" -}}
{{- $values := (first .).Values -}}
{{- $selector := include "quartet.selector" . -}}
{{- $holdsData := has (last .) (list "member" "migrate") -}}
metadata:
  labels: {{- merge (fromYaml $selector) $values.podLabels | toYaml | nindent 4 }}
  {{- with $values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  automountServiceAccountToken: false
  {{- /* The variables of a Service named etcd or quartet would look like configuration. */}}
  enableServiceLinks: false
  securityContext: {{- toYaml $values.podSecurityContext | nindent 4 }}
  {{- range $key := list "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
  {{- with get $values $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- with $values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
  {{- if or $holdsData (eq (last .) "gateway") }}
  affinity:
    podAntiAffinity:
      {{- if and $holdsData (eq $values.spread "required") }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- $selector | nindent 16 }}
      {{- end }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- $selector | nindent 10 }}
  {{- end }}
  containers:
    - name: {{ last . }}
      image: {{ print $values.image.repository ":" $values.image.tag | quote }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: POD_NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
{{- end -}}

{{- /* The variables with which clients log in. Takes a dict of prefixes, tls and auth. */ -}}
{{- define "quartet.login" -}}
{{- if .auth.existingSecret }}
            - name: ROOT_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ quote .auth.existingSecret }}, key: {{ quote .auth.passwordKey }}}}
{{- end }}
{{- range .prefixes }}
{{- if $.auth.existingSecret }}
            - {name: {{ . }}_USER, value: "root:$(ROOT_PASSWORD)"}
{{- end }}
{{- if $.tls }}
            - {name: {{ . }}_CACERT, value: /certs/client/ca.crt}
            - {name: {{ . }}_CERT, value: /certs/client/tls.crt}
            - {name: {{ . }}_KEY, value: /certs/client/tls.key}
{{- end }}
{{- end }}
{{- end -}}

{{- define "quartet.clientEnv" -}}
{{- include "quartet.login" (dict "prefixes" (rest .) "tls" (include "quartet.tls" (first .)) "auth" (first .).Values.auth) }}
{{- end -}}

{{- /* These two templates take the root context, followed by the roles of certificates. A server also gets the password. */ -}}
{{- define "quartet.secretMounts" -}}
{{- if and (has "server" (rest .)) (first .).Values.auth.existingSecret }}
            - {name: auth, mountPath: /secrets/auth, readOnly: true}
{{- end }}
{{- if include "quartet.tls" (first .) }}
{{- range rest . }}
            - {name: {{ . }}, mountPath: /certs/{{ . }}, readOnly: true}
{{- end }}
{{- end }}
{{- end -}}

{{- define "quartet.secretVolumes" -}}
{{- if and (has "server" (rest .)) (first .).Values.auth.existingSecret }}
        - {name: auth, secret: {secretName: {{ quote (first .).Values.auth.existingSecret }}, defaultMode: 0440}}
{{- end }}
{{- if include "quartet.tls" (first .) }}
{{- range rest . }}
        - name: {{ . }}
          secret:
            secretName: {{ include "quartet.secret" (list (first $) .) | quote }}
            defaultMode: 0440
            {{- if and (eq . "client") (has "server" (rest $)) }}
            optional: true # only "kubectl exec" uses it
            {{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "quartet.serverArgs" }}
            - --listen-metrics-urls=http://0.0.0.0:2381
{{- if .Values.auth.existingSecret }}
            - {{ print "--root-password-file=/secrets/auth/" .Values.auth.passwordKey | quote }}
{{- end }}
{{- if include "quartet.tls" . }}
            - --cert-file=/certs/server/tls.crt
            - --key-file=/certs/server/tls.key
{{- if .Values.tls.clientCertAuth }}
            - --trusted-ca-file=/certs/server/ca.crt
            - --client-cert-auth
{{- end }}
{{- end }}
{{- end -}}

{{- define "quartet.items" -}}
{{- range . }}
            - {{ toJson . }}
{{- end }}
{{- end -}}

{{- /* A restart does not help a pod that lacks a quorum or waits for its repair, so only /livez causes one. */ -}}
{{- define "quartet.liveness" }}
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
{{- end -}}

{{- define "quartet.serving" }}
{{- include "quartet.liveness" . }}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          lifecycle:
            # The Service stops sending new connections to this pod before the process exits.
            preStop: {sleep: {seconds: 5}}
{{- end -}}

{{- /*
For a container that takes its memory budget from its limit. A Job cannot use it, because Kubernetes refuses RestartContainer
in a pod that never restarts. Every supported API server knows the field, and drops it if resizing in place is disabled.
*/ -}}
{{- define "quartet.resizePolicy" }}
          # The process reads its memory limit only at startup.
          resizePolicy:
            - {resourceName: cpu, restartPolicy: NotRequired}
            - {resourceName: memory, restartPolicy: RestartContainer}
{{- end -}}

{{- define "quartet.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end -}}

{{- define "quartet.toolResources" }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 256Mi}
{{- end -}}
