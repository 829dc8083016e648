# The nodes' own names. They must resolve before the nodes are ready, or a new cluster never meets.
apiVersion: v1
kind: Service
{{ include "raft-kv.metadata" (list . "-peers") }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "raft-kv.selector" . }}
  ports:
    - {name: api, port: 5001, targetPort: api}
---
# For clients: it leads to ready nodes only.
apiVersion: v1
kind: Service
{{ include "raft-kv.metadata" (list . "") }}
  {{- with (.Values.service).annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- with (.Values.service).type }}
  type: {{ . }}
  {{- end }}
  selector: {{ include "raft-kv.selector" . }}
  ports:
    - {name: api, port: 5001, targetPort: api}
    {{- range .Values.etcdPorts }}
    - {name: etcd-{{ . }}, port: {{ . }}, targetPort: etcd-{{ . }}}
    {{- end }}
