{{- /* The network policy of a component. Takes the arguments of quartet.metadata. */ -}}
{{- define "quartet.networkPolicy" -}}
{{- $root := first . }}
{{- $values := $root.Values }}
{{- $component := last . }}
{{- $usesBucket := get (dict "member" $values.restore.from "backup" $values.backup.to) $component }}
{{- /* A rule with an empty "from" would admit every address. */}}
{{- $ownNamespace := list (dict "podSelector" dict) }}
{{- if $values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "quartet.metadata" . }}
spec:
  podSelector:
    matchLabels: {{- include "quartet.selector" . | nindent 6 }}
  policyTypes: [Ingress{{ if not $usesBucket }}, Egress{{ end }}]
  ingress:
    - ports: [{port: 2381}]
      from: {{ $values.networkPolicy.monitoring | default $ownNamespace | toJson }}
    {{- if ne $component "backup" }}
    - ports: [{port: 2379}]
      {{- if not $values.networkPolicy.allClients }}
      from: {{- $values.networkPolicy.clients | default $ownNamespace | toYaml | nindent 8 }}
        {{- include "quartet.peers" (list $root "member" "backup" "tool") }}
      {{- end }}
    {{- end }}
    {{- if eq $component "member" }}
    - ports: [{port: 2380}]
      from: {{- include "quartet.peers" (list $root "member" "gateway") }}
    {{- end }}
  {{- if not $usesBucket }}
  egress:
    - ports: [{port: 2379}, {port: 2380}]
      to: {{- include "quartet.peers" (list $root "member" "gateway") }}
    # The name server may run on the node, or behind another port.
    - ports: [{port: 53, protocol: UDP}, {port: 53}, {port: 5353, protocol: UDP}, {port: 5353}]
  {{- end }}
{{- end }}
{{- end -}}

{{- define "quartet.peers" -}}
{{- range rest . }}
        - podSelector:
            matchLabels: {{- include "quartet.selector" (list (first $) .) | nindent 14 }}
{{- end }}
{{- end -}}
