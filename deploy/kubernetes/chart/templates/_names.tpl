{{- define "quartet.name" -}}
{{- $default := ternary .Release.Name (printf "%s-quartet" .Release.Name) (contains "quartet" .Release.Name) -}}
{{- $name := .Values.fullnameOverride | default $default -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,42}[a-z0-9])?$" $name) -}}
{{- fail (printf "the name %q must be a DNS label of at most 44 characters; set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- /* Not empty if TLS is on. YAML reads an unquoted off as false. */ -}}
{{- define "quartet.tls" -}}
{{- if and .Values.tls.mode (ne .Values.tls.mode "off") }}true{{ end -}}
{{- end -}}

{{- define "quartet.scheme" -}}
http{{ if include "quartet.tls" . }}s{{ end }}
{{- end -}}

{{- define "quartet.url" -}}
{{ include "quartet.scheme" . }}://{{ include "quartet.name" . }}.{{ .Release.Namespace }}.svc:2379
{{- end -}}

{{- /* The client URL in a container's arguments, which also holds if Kustomize changes the namespace. */ -}}
{{- define "quartet.podURL" -}}
{{ include "quartet.scheme" . }}://{{ include "quartet.name" . }}.$(POD_NAMESPACE).svc:2379
{{- end -}}

{{- define "quartet.initialCluster" -}}
{{- $name := include "quartet.name" . -}}
{{- range $i := until (int .Values.members) -}}
{{ if $i }},{{ end }}{{ $name }}-{{ $i }}={{ include "quartet.scheme" $ }}://{{ $name }}-{{ $i }}.{{ $name }}-members:2380
{{- end -}}
{{- end -}}

{{- /* A store takes up to three times the quota, and a snapshot once more. 1 GiB is left for the log and the reserve. */ -}}
{{- define "quartet.quota" -}}
{{- if eq (toString .Values.quotaBytes) "auto" -}}
{{- $size := .Values.persistence.size -}}
{{- $units := dict "M" 1e6 "G" 1e9 "T" 1e12 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $bytes := mulf (regexFind "^[0-9.]+" $size) (get $units (regexFind "[A-Za-z]+" $size)) | int64 -}}
{{- if lt $bytes 2000000000 }}{{ fail "persistence.size must be at least 2G, unless quotaBytes is set" }}{{ end -}}
{{- div (sub $bytes 1073741824) 4 -}}
{{- else if kindIs "string" .Values.quotaBytes -}}
{{- .Values.quotaBytes -}}
{{- else -}}
{{- int64 .Values.quotaBytes -}}
{{- end -}}
{{- end -}}

{{- /* The following templates take a list of the root context and a certificate's role or a component. */ -}}
{{- define "quartet.secret" -}}
{{ get (first .).Values.tls.secrets (last .) | default (printf "%s-%s" (include "quartet.name" (first .)) (last .)) }}
{{- end -}}

{{- define "quartet.selector" -}}
app.kubernetes.io/component: {{ last . }}
{{- if (first .).Values.selectByRelease }}
app.kubernetes.io/name: quartet
app.kubernetes.io/instance: {{ include "quartet.name" (first .) | quote }}
{{- end }}
{{- end -}}

{{- /* Takes the root context, the suffix of the object's name, and the component. */ -}}
{{- define "quartet.metadata" -}}
metadata:
  name: {{ include "quartet.name" (first .) }}{{ index . 1 }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels: {{- include "quartet.selector" . | nindent 4 }}
{{- end -}}
