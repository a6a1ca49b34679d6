{{- /* Refuses combinations of values that would install without an error, and then lose data or fail. */}}
{{- if regexMatch "(?i)force.new.cluster" (toJson (list .Values.extraArgs .Values.extraEnv)) }}
{{- fail "--force-new-cluster would make a separate cluster of each member; follow \"Recover from a lost quorum\" in the manual" }}
{{- end }}
{{- if and (eq .Values.compaction.mode "revision") (regexMatch "[smh]" (toJson .Values.compaction.retention)) }}
{{- fail "compaction.retention must be a number of revisions if compaction.mode is revision" }}
{{- end }}
{{- if and .Values.networkPolicy.enabled (not .Values.networkPolicy.clients) (not .Values.networkPolicy.allClients) (has .Values.service.type (list "NodePort" "LoadBalancer")) }}
{{- fail (printf "service.type is %s, but the network policy admits only the pods of the release's namespace; list the clients in networkPolicy.clients, or set networkPolicy.allClients; see \"Admit other clients\" in the manual" .Values.service.type) }}
{{- end }}
{{- with .Values.auth.existingSecret }}
{{- /* A member removes the newline from its password file, but the variables of the backup and the Jobs keep it. */}}
{{- if lookup "v1" "Secret" $.Release.Namespace . | dig "data" $.Values.auth.passwordKey "" | b64dec | hasSuffix "\n" }}
{{- fail (printf "the password in the Secret %q ends with a newline; remove the newline" .) }}
{{- end }}
{{- end }}
{{- with $claim := .Values.restore.existingClaim }}
{{- /* Members mount the claim read-write, which only ReadWriteMany allows on several nodes, and a restore waits for all members. */}}
{{- $name := include "quartet.name" $ }}
{{- $backupMounts := and $.Values.backup.enabled (eq $claim (printf "data-%s-backup-0" $name)) }}
{{- $pods := add $.Values.members (ternary 1 0 $backupMounts) }}
{{- /* The result is empty under "helm template", which cannot know the access modes. */}}
{{- $claims := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace "" }}
{{- /* The backup creates its claim if that is missing. */}}
{{- $modes := and $claims $backupMounts (include "quartet.claim" $.Values.backup.persistence | fromYaml).accessModes }}
{{- range $claims.items }}
{{- if eq .metadata.name $claim }}{{ $modes = .spec.accessModes }}{{ end }}
{{- end }}
{{- if and $modes (gt $pods 1) (not (has "ReadWriteMany" $modes)) }}
{{- /* A release whose pods are all on one node may already mount the claim. An upgrade that adds no pod is accepted. */}}
{{- $installed := 0 }}
{{- $members := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
{{- range dig "spec" "template" "spec" "volumes" list $members }}
{{- if eq (dig "persistentVolumeClaim" "claimName" "" .) $claim }}{{ $installed = $members.spec.replicas }}{{ end }}
{{- end }}
{{- if and $backupMounts (lookup "apps/v1" "StatefulSet" $.Release.Namespace (print $name "-backup")) }}
{{- $installed = add1 $installed }}
{{- end }}
{{- if gt $pods $installed }}
{{- fail (printf "%d pods would mount restore.existingClaim %q, but it is %s, so pods on other nodes could not start; restore with members=1 and backup.enabled=false, and clear restore.existingClaim when you change them; see \"Install from the backup's volume\" in the manual" $pods $claim (first $modes)) }}
{{- end }}
{{- end }}
{{- end }}
