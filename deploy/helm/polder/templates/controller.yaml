{{- include "polder.defaults" . -}}
{{- $checksum := include "polder.checksum" . }}
{{- $values := .Values }}
{{- $desired := dict
  "checksum" $checksum
  "replicas" $values.replicas
  "replicationFactor" $values.replicationFactor
  "finalize" (eq $values.upgrade.finalize ($values.image.digest | default (include "polder.tag" .)))
  "metricsToken" $values.metrics.serviceMonitor.enabled
  "minReadySeconds" (include "polder.seconds" $values.upgrade.minReady | atoi)
  "readyTimeoutSeconds" (include "polder.seconds" $values.upgrade.readyTimeout | atoi)
  "replaceVolumeAfterSeconds" (include "polder.seconds" $values.controller.replaceVolumeAfter | atoi)
  "clientSecret" (include "polder.rootSecret" .)
  "generatePassword" (empty $values.auth.existingSecret)
}}
{{- if eq $values.tls.source "generated" }}
{{- $_ := set $desired "certificateHosts" (include "polder.hosts" . | fromJsonArray) }}
{{- end }}
{{- if $values.autoscaling.enabled }}
{{- $_ := set $desired "autoscaling" (dict
  "nodes_min" $values.replicas
  "nodes_max" $values.autoscaling.maxReplicas
  "cpu_percent" $values.autoscaling.cpuPercent
  "memory_percent" $values.autoscaling.memoryPercent
  "disk_percent" $values.autoscaling.diskPercent
  "requests_per_second" $values.autoscaling.requestsPerSecond
  "cool_down_seconds" (include "polder.seconds" $values.autoscaling.coolDown | atoi)
) }}
{{- end }}
{{- if $values.backup.destination }}
{{- $_ := set $desired "backup" (dict
  "destination" $values.backup.destination
  "fullEverySeconds" (include "polder.seconds" $values.backup.fullEvery | atoi)
  "keepSeconds" (include "polder.seconds" $values.backup.keep | atoi)
  "namespaces" $values.backup.namespaces
) }}
{{- with $values.backup.subjectKeys }}
{{- $_ := set $desired.backup "subjectKeys" . }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "polder.metadata" (list . "-controller" "controller") | nindent 2 }}
data:
  desired.json: | {{- toPrettyJson $desired | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "polder.metadata" (list . "-controller" "controller") | nindent 2 }}
spec:
  replicas: 1
  # Each change of the values starts a new pod, which becomes ready when the cluster has reached them. Until then the previous
  # pod stays, and it goes on if the new image does not start.
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  progressDeadlineSeconds: 86400
  selector:
    matchLabels: {{- include "polder.selector" (list . "controller") | nindent 6 }}
  template:
    metadata: {{- include "polder.podMetadata" (list . "controller") | nindent 6 }}
    spec:
      {{- include "polder.podSpec" (list . $values.controller) | nindent 6 }}
      serviceAccountName: {{ include "polder.name" . }}-controller
      containers:
        - name: controller
          image: {{ include "polder.image" . | quote }}
          args:
            - kubernetes
            - controller
            {{- include "polder.releaseArgs" . | nindent 12 }}
            - --pod=$(POD_NAME)
            - --checksum={{ $checksum }}
            - --ready-port=8080
            - --scratch=/tmp
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 2
          resources: {{- toYaml $values.controller.resources | nindent 12 }}
          {{- include "polder.container" . | nindent 10 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
