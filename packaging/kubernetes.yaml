# Three nodes with TLS. They need the Secret raft-kv-tls; see docs/operate/install.md.

# The nodes' own names. They must resolve before the nodes are ready, or a new cluster never meets.
apiVersion: v1
kind: Service
metadata:
  name: raft-kv-peers
  labels: {app.kubernetes.io/name: raft-kv}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: raft-kv}
  ports:
    - {name: api, port: 5001, targetPort: api}
---
# For clients: it leads to ready nodes only.
apiVersion: v1
kind: Service
metadata:
  name: raft-kv
  labels: {app.kubernetes.io/name: raft-kv}
spec:
  selector: {app.kubernetes.io/name: raft-kv}
  ports:
    - {name: api, port: 5001, targetPort: api}
---
# A shard has three replicas, however many nodes there are, so it can spare only one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raft-kv
  labels: {app.kubernetes.io/name: raft-kv}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: raft-kv}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raft-kv
  labels: {app.kubernetes.io/name: raft-kv}
spec:
  serviceName: raft-kv-peers
  replicas: 3
  # No node of a new cluster is ready before all have started.
  podManagementPolicy: Parallel
  # In a rolling update, a restarted node gets time to catch up before the next one stops.
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: raft-kv}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raft-kv}
    spec:
      automountServiceAccountToken: false
      # The variables of the Service raft-kv would begin with RAFT_KV_, as the node's settings do.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: raft-kv}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: raft-kv}
      containers:
        - name: raft-kv
          # `make dist DIST_IMAGE=…` puts your registry's name into dist/kubernetes.yaml.
          image: raft-kv:0.3.0
          ports:
            - {name: api, containerPort: 5001}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: DOMAIN, value: "raft-kv-peers.$(NAMESPACE).svc"}
            - {name: RAFT_KV_NODE_ID, value: "$(POD)"}
            # Kubernetes copies this label from the machine to the pod since 1.35. Before, the value is
            # empty, and the node has no zone: see docs/operate/zones.md before you grow beyond three.
            - name: RAFT_KV_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            # On an IPv6 network: "::".
            - {name: RAFT_KV_HOST, value: "0.0.0.0"}
            - {name: RAFT_KV_ADVERTISE, value: "$(POD).$(DOMAIN):5001"}
            - name: RAFT_KV_CLUSTER
              value: raft-kv-0=raft-kv-0.$(DOMAIN):5001,raft-kv-1=raft-kv-1.$(DOMAIN):5001,raft-kv-2=raft-kv-2.$(DOMAIN):5001
            - {name: RAFT_KV_TLS_CERT, value: "/etc/raft-kv/tls/$(POD).crt"}
            - {name: RAFT_KV_TLS_KEY, value: "/etc/raft-kv/tls/$(POD).key"}
            - {name: RAFT_KV_TLS_CLIENT_CA, value: /etc/raft-kv/tls/ca.crt}
            - {name: RAFT_KV_PEERS_CA, value: /etc/raft-kv/tls/ca.crt}
            - {name: RAFT_KV_PEERS_CERT, value: "/etc/raft-kv/tls/$(POD).crt"}
            - {name: RAFT_KV_PEERS_KEY, value: "/etc/raft-kv/tls/$(POD).key"}
            - {name: RAFT_KV_LOG_FORMAT, value: json}
            # The plugin compiler shares the memory limit below, and exceeding that kills the node too.
            - {name: RAFT_KV_PLUGINS_COMPILE_MEMORY_BYTES, value: "536870912"}
          # No limit on CPU: a throttled leader misses its heartbeats.
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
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
            initialDelaySeconds: 30
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-kv}
            # The whole Secret: with a subPath, renewed certificates would not arrive.
            - {name: tls, mountPath: /etc/raft-kv/tls, readOnly: true}
      volumes:
        - name: tls
          # 288 is the mode 0440.
          secret: {secretName: raft-kv-tls, defaultMode: 288}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
