{{- $name := include "raft-kv.name" . }}
{{- $backup := .Values.backup }}
{{- if or $backup.s3 $backup.claim -}}
apiVersion: batch/v1
kind: CronJob
{{ include "raft-kv.metadata" (list . "-backup") }}
spec:
  schedule: {{ quote $backup.schedule }}
  suspend: {{ $backup.suspend }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 1800
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 43200
      template:
        metadata:
          labels: {{ include "raft-kv.podLabels" (list . "raft-kv-backup") }}
          {{- with .Values.podAnnotations }}
          annotations: {{ toJson . }}
          {{- end }}
        spec:
          {{- include "raft-kv.pod" . | nindent 10 }}
          restartPolicy: Never
          {{- with $backup.serviceAccountName }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          containers:
            - name: backup
              {{- include "raft-kv.container" . | nindent 14 }}
              resources: {{ include "raft-kv.resources" (list "backup.resources" $backup.resources (dict "cpu" "250m" "memory" "128Mi")) }}
              command: [raft-kv-client, backup, create]
              args:
                - {{ $backup.s3 | default (print "/backups/" $name) | quote }}
                - --all-keyspaces
                - --keep={{ int $backup.keep }}
                {{- if $backup.encrypt }}
                - --recipients=/etc/raft-kv/backup/recipients.txt
                {{- end }}
                {{- range $backup.extraArgs }}
                - {{ quote . }}
                {{- end }}
              {{- if $backup.s3 }}
              envFrom:
                - secretRef: {name: {{ $name }}-s3, optional: true}
              {{- end }}
              env:
                - {name: RAFT_KV_ENDPOINTS, value: "https://{{ include "raft-kv.host" . }}:5001"}
                - {name: RAFT_KV_CACERT, value: /etc/raft-kv/backup/ca.crt}
                - {name: RAFT_KV_CERT, value: /etc/raft-kv/backup/backup.crt}
                - {name: RAFT_KV_KEY, value: /etc/raft-kv/backup/backup.key}
              volumeMounts:
                - {name: files, mountPath: /etc/raft-kv/backup, readOnly: true}
                {{- if $backup.claim }}
                - {name: backups, mountPath: /backups}
                {{- end }}
          volumes:
            # 288 is the mode 0440.
            - name: files
              secret: {secretName: {{ $name }}-backup, defaultMode: 288}
            {{- with $backup.claim }}
            - name: backups
              persistentVolumeClaim: {claimName: {{ quote . }}}
            {{- end }}
{{- end }}
