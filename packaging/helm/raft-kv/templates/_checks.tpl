{{/* The rules that values.schema.json cannot state or explain. */}}
{{- define "raft-kv.checkValues" }}
{{- $name := include "raft-kv.name" . }}
{{- /* A CronJob's name has at most 52 characters. */}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,43}[a-z0-9])?$" $name) }}
  {{- fail (printf "name: %q must begin with a letter, and have at most 45 lower-case letters, digits and inner hyphens" $name) }}
{{- end }}
{{- if or (hasSuffix ":latest" .Values.image) (not (regexMatch ":[^/]+$" .Values.image)) }}
  {{- fail "image: give it a version's tag or a digest, so that a restart cannot change a node's version" }}
{{- end }}
{{- if gt (int .Values.bootstrap.shards) (int .Values.bootstrap.slots) }}
  {{- fail "bootstrap.shards: must not exceed bootstrap.slots" }}
{{- end }}
{{- if and .Values.files.web (not .Values.files.users) }}
  {{- fail "files.web: requires files.users" }}
{{- end }}
{{- if and .Values.backup.s3 .Values.backup.claim }}
  {{- fail "backup: set s3 or claim, not both" }}
{{- end }}
{{- if and .Values.zones.required (not .Values.zones.ofPods) (include "raft-kv.withoutZone" .) }}
  {{- fail "zones.required: before Kubernetes 1.35 a pod does not learn its zone; state the zones of three pods in zones.ofPods before you add more" }}
{{- end }}
{{- $isBelow1G := .Values.resources | dig "limits" "memory" "" | regexMatch "^([0-9]{1,3}([.][0-9]+)?M|0[.][0-9]+G)" }}
{{- if and $isBelow1G (has .Values.env.RAFT_KV_PLUGINS_COMPILE_MEMORY_BYTES (list "512MiB" nil)) }}
  {{- fail "resources.limits.memory: the plugin compiler could exhaust it; give at least 1Gi, or lower env.RAFT_KV_PLUGINS_COMPILE_MEMORY_BYTES" }}
{{- end }}
{{- range $pod, $_ := .Values.zones.ofPods }}
  {{- if not (regexMatch (printf "^%s-(0|[1-9][0-9]*)$" $name) $pod) }}
    {{- fail (printf "zones.ofPods: %q is not a pod's name, such as %s-0" $pod $name) }}
  {{- end }}
{{- end }}
{{- range until (int .Values.replicas) }}
  {{- $pod := printf "%s-%d" $name . }}
  {{- if has $pod $.Values.removedNodes }}
    {{- fail (printf "removedNodes: %s would run; lower replicas, or run `raft-kv-client node add` for it and take it off the list" $pod) }}
  {{- end }}
{{- end }}
{{- $ports := list 5001 }}
{{- range $keyspace, $port := .Values.etcdPorts }}
  {{- if has (int $port) $ports }}
    {{- fail (printf "etcdPorts.%s: port %d is taken; choose another" $keyspace (int $port)) }}
  {{- end }}
  {{- $ports = append $ports (int $port) }}
{{- end }}
{{- $identity := "CONFIG|NODE_ID|DATA_DIR|FOLDER_MOVED|PORT|ETCD_PORTS|ADVERTISE|ZONE|CLUSTER|BOOTSTRAP_UNTIL|JOIN|SHARDS|SLOTS" }}
{{- $security := "INSECURE|TLS_.*|PEERS_(CA|CERT|KEY|PORT_OFFSET)|(AUTH|WEB|ENDPOINTS)_FILE" }}
{{- range $variable, $_ := .Values.env }}
  {{- if regexMatch (printf "^(POD|RAFT_KV_(%s|%s))$" $identity $security) $variable }}
    {{- fail (printf "env.%s: the chart manages this setting; remove it, and see `helm show values`" $variable) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Takes a list: the context, the namespace's StatefulSets, and its volume claims, which outlive a release. */}}
{{- define "raft-kv.checkInstalled" }}
{{- $root := first . }}
{{- $name := include "raft-kv.name" $root }}
{{- $installed := list }}
{{- range index . 1 }}
  {{- $isOfRelease := dig "annotations" "meta.helm.sh/release-name" "" .metadata | eq $root.Release.Name }}
  {{- if and $isOfRelease (dig "labels" "app.kubernetes.io/name" "" .metadata | eq "raft-kv") }}
    {{- $installed = append $installed .metadata.name }}
  {{- end }}
{{- end }}
{{- if and $installed (not (has $name $installed)) }}
  {{- fail (printf "name: this would replace the cluster with an empty one; set name to %s" (first $installed)) }}
{{- end }}
{{- $withoutZone := include "raft-kv.withoutZone" $root | splitList " " }}
{{- range index . 2 }}
  {{- if and (regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name) (ne .status.phase "Pending") }}
    {{- $pod := trimPrefix "data-" .metadata.name }}
    {{- if and (ge (splitList "-" $pod | last | atoi) (int $root.Values.replicas)) (not (has $pod $root.Values.removedNodes)) }}
      {{- fail (printf "replicas: %s has a volume and would not run; raise replicas, or run `raft-kv-client node remove %s` and then list it in removedNodes" $pod $pod) }}
    {{- end }}
    {{- if and $root.Values.zones.required (has $pod $withoutZone) }}
      {{- fail (printf "zones.ofPods: state the zone of %s, which has its volume" $pod) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
