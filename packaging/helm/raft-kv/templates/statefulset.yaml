{{- $name := include "raft-kv.name" . }}
{{- $selector := include "raft-kv.selector" . }}
{{- $hasFiles := has true (values .Values.files) }}
{{- include "raft-kv.checkValues" . }}
{{- $sets := lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}
{{- $claims := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" }}
{{- include "raft-kv.checkInstalled" (list . $sets.items $claims.items) -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "raft-kv.metadata" (list . "") }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # No node of a new cluster is ready before the first three have started.
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ .Values.updateStrategy }}}
  minReadySeconds: {{ .Values.catchUpSeconds }}
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ include "raft-kv.podLabels" (list . "raft-kv-node") }}
      annotations:
        # A node reads its file in the ConfigMap only at its start.
        checksum/nodes: {{ list .Values.zones.ofPods (omit .Values.bootstrap "enabled") | toJson | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "raft-kv.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 30
      {{- if .Values.oneNodePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $selector }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          {{- if .Values.zones.required }}
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
          labelSelector:
            matchLabels: {{ $selector }}
      containers:
        - name: raft-kv
          {{- include "raft-kv.container" . | nindent 10 }}
          resources: {{ include "raft-kv.resources" (list "resources" .Values.resources (dict "cpu" "2" "memory" "4Gi")) }}
          ports:
            - {name: api, containerPort: 5001}
            {{- $etcdPorts := list }}
            {{- range $keyspace, $port := .Values.etcdPorts }}
            {{- $etcdPorts = append $etcdPorts (printf "%s=%d" $keyspace (int $port)) }}
            - {name: etcd-{{ $port }}, containerPort: {{ $port }}}
            {{- end }}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # Empty before Kubernetes 1.35; the zone in the node's file then applies.
            - name: RAFT_KV_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            - {name: RAFT_KV_NODE_ID, value: "$(POD)"}
            - {name: RAFT_KV_CONFIG, value: "/etc/raft-kv/nodes/$(POD).toml"}
            - {name: RAFT_KV_DATA_DIR, value: /var/lib/raft-kv/data}
            - {name: RAFT_KV_ADVERTISE, value: "$(POD).{{ include "raft-kv.peers" . }}:5001"}
            - {name: RAFT_KV_TLS_CERT, value: "/etc/raft-kv/tls/$(POD).crt"}
            - {name: RAFT_KV_TLS_KEY, value: "/etc/raft-kv/tls/$(POD).key"}
            - {name: RAFT_KV_TLS_CLIENT_CA, value: /etc/raft-kv/tls/ca.crt}
            - {name: RAFT_KV_PEERS_CA, value: /etc/raft-kv/tls/ca.crt}
            - {name: RAFT_KV_PEERS_CERT, value: "/etc/raft-kv/tls/$(POD).crt"}
            - {name: RAFT_KV_PEERS_KEY, value: "/etc/raft-kv/tls/$(POD).key"}
            {{- range $file, $setting := dict "users" "AUTH" "web" "WEB" "endpoints" "ENDPOINTS" }}
            {{- if get $.Values.files $file }}
            - {name: RAFT_KV_{{ $setting }}_FILE, value: /etc/raft-kv/files/{{ $file }}.toml}
            {{- end }}
            {{- end }}
            {{- with $etcdPorts }}
            - {name: RAFT_KV_ETCD_PORTS, value: {{ join "," . | quote }}}
            {{- end }}
            {{- /* Without toJson, a large number would get an exponent. */}}
            {{- range $variable, $value := .Values.env }}
            - {name: {{ quote $variable }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}}
            {{- end }}
          # After a crash the node first recovers its database and its log.
          startupProbe:
            httpGet: {scheme: HTTPS, path: /healthz, port: api}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 180
          livenessProbe:
            httpGet: {scheme: HTTPS, path: /healthz, port: api}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {scheme: HTTPS, path: /readyz, port: api}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
            # minReadySeconds delays neither evictions, nor updates before Kubernetes 1.34.
            initialDelaySeconds: {{ .Values.catchUpSeconds }}
          # Whole Secrets: with a subPath, their changes would not arrive.
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-kv}
            - {name: nodes, mountPath: /etc/raft-kv/nodes, readOnly: true}
            - {name: tls, mountPath: /etc/raft-kv/tls, readOnly: true}
            {{- if $hasFiles }}
            - {name: files, mountPath: /etc/raft-kv/files, readOnly: true}
            {{- end }}
      volumes:
        - name: nodes
          configMap: {name: {{ $name }}-nodes}
        # 288 is the mode 0440.
        - name: tls
          secret: {secretName: {{ $name }}-tls, defaultMode: 288}
        {{- if $hasFiles }}
        - name: files
          secret: {secretName: {{ $name }}-files, defaultMode: 288}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
