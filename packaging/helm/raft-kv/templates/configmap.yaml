{{- $name := include "raft-kv.name" . }}
{{- $bootstraps := kindIs "bool" .Values.bootstrap.enabled | ternary .Values.bootstrap.enabled .Release.IsInstall }}
{{- /* The files outlast the installation, and a rollback brings them back. */}}
{{- $until := dateInZone "2006-01-02T15:04:05Z" (now | dateModify "1h") "UTC" }}
{{- $members := list }}
{{- range until 3 }}
{{- $members = append $members (printf "%s-%d=%s-%d.%s:5001" $name . $name . (include "raft-kv.peers" $)) }}
{{- end -}}
# The settings that differ between pods. They are not in the pod template, so growing restarts no node.
apiVersion: v1
kind: ConfigMap
{{ include "raft-kv.metadata" (list . "-nodes") }}
data:
  {{- range until (int .Values.replicas) }}
  {{- $pod := printf "%s-%d" $name . }}
  {{ $pod }}.toml: |
    {{- if and $bootstraps (lt . (len $members)) }}
    cluster = {{ toJson $members }}
    bootstrap-until = {{ quote $until }}
    shards = {{ int $.Values.bootstrap.shards }}
    slots = {{ int $.Values.bootstrap.slots }}
    {{- else }}
    join = "{{ include "raft-kv.host" $ }}:5001"
    {{- end }}
    {{- with get (default dict $.Values.zones.ofPods) $pod }}
    zone = {{ quote . }}
    {{- end }}
  {{- end }}
