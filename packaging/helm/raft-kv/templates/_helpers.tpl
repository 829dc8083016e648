{{- define "raft-kv.name" -}}
{{ .Values.name | default .Release.Name }}
{{- end }}

{{- define "raft-kv.host" -}}
{{ include "raft-kv.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "raft-kv.peers" -}}
{{ include "raft-kv.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Not the name raft-kv, which the Services of kubernetes.yaml would select too. */}}
{{- define "raft-kv.selector" -}}
{app.kubernetes.io/name: raft-kv-node, app.kubernetes.io/instance: {{ include "raft-kv.name" . | quote }}}
{{- end }}

{{/* Takes a list: the context, the name's suffix, and any number of maps with further labels. */}}
{{- define "raft-kv.metadata" -}}
{{- $root := first . }}
{{- $name := include "raft-kv.name" $root }}
{{- $labels := dict "app.kubernetes.io/name" "raft-kv" "app.kubernetes.io/instance" $name }}
{{- range slice . 2 }}
{{- $labels = mergeOverwrite $labels (default dict .) }}
{{- end -}}
metadata:
  name: {{ print $name (index . 1) | quote }}
  namespace: {{ quote $root.Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
{{- end }}

{{/* The parts that the nodes' pods and the backup's share. */}}
{{- define "raft-kv.pod" -}}
automountServiceAccountToken: false
# The variables of a Service named raft-kv would begin with RAFT_KV_, as the settings do.
enableServiceLinks: false
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not .Values.assignedUser }}
{{- $context = merge $context (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) }}
{{- end }}
securityContext: {{ include "raft-kv.overridden" (list $context .Values.podSecurityContext) }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "raft-kv.container" -}}
image: {{ quote .Values.image }}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext: {{ include "raft-kv.overridden" (list $context .Values.securityContext) }}
{{- end }}

{{/* Takes a list of two maps, and gives the first with the members of the second, as JSON. */}}
{{- define "raft-kv.overridden" }}
{{- $all := first . }}
{{- range $key, $value := index . 1 }}
  {{- $_ := set $all $key $value }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* Takes a list: the context, and the pod's kind. */}}
{{- define "raft-kv.podLabels" }}
{{- $root := first . }}
{{- $own := dict "app.kubernetes.io/name" (index . 1) "app.kubernetes.io/instance" (include "raft-kv.name" $root) }}
{{- range $label, $_ := $root.Values.podLabels }}
  {{- if hasKey $own $label }}
    {{- fail (printf "podLabels: the chart selects its pods by %s; remove it" $label) }}
  {{- end }}
{{- end }}
{{- include "raft-kv.overridden" (list $own $root.Values.podLabels) }}
{{- end }}

{{/* A quantity that values.schema.json admits, as a number. */}}
{{- define "raft-kv.amount" }}
{{- $units := dict "" 1 "m" 0.001 "M" 1e6 "G" 1e9 "T" 1e12 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (toString . | regexFind "^[0-9.]+") (get $units (toString . | regexFind "[A-Za-z]*$")) }}
{{- end }}

{{/* Takes a list: the value's name, the value, and the requests of values.yaml. Kubernetes refuses a request above its limit. */}}
{{- define "raft-kv.resources" }}
{{- $resources := deepCopy (index . 1) }}
{{- range $kind, $request := $resources.requests }}
  {{- $limit := get (default dict $resources.limits) $kind }}
  {{- if and $limit (gt (include "raft-kv.amount" $request | float64) (include "raft-kv.amount" $limit | float64)) }}
    {{- if ne (toString $request) (get (index $ 2) $kind) }}
      {{- fail (printf "%s.requests.%s: %v exceeds the limit, %v; raise that too" (first $) $kind $request $limit) }}
    {{- end }}
    {{- $_ := set $resources.requests $kind $limit }}
  {{- end }}
{{- end }}
{{- toJson $resources }}
{{- end }}

{{/* The pods that need a zone and get none, each after a space. Three nodes have every shard anyway. */}}
{{- define "raft-kv.withoutZone" }}
{{- if and (gt (int .Values.replicas) 3) (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
  {{- range until (int .Values.replicas) }}
    {{- $pod := printf "%s-%d" (include "raft-kv.name" $) . }}
    {{- if not (hasKey (default dict $.Values.zones.ofPods) $pod) }} {{ $pod }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}
