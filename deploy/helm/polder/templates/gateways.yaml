{{- include "polder.defaults" . -}}
{{- if .Values.gateways.enabled }}
{{- $gateways := .Values.gateways }}
{{- $isNamed := eq $gateways.kind "StatefulSet" }}
apiVersion: apps/v1
kind: {{ $gateways.kind }}
metadata: {{- include "polder.metadata" (list . "-gateway" "gateway") | nindent 2 }}
spec:
  {{- if not $gateways.autoscaling.enabled }}
  replicas: {{ $gateways.replicas }}
  {{- end }}
  minReadySeconds: {{ include "polder.seconds" .Values.upgrade.minReady }}
  {{- if $isNamed }}
  serviceName: {{ include "polder.name" . }}-gateways
  podManagementPolicy: Parallel
  {{- else }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  {{- end }}
  selector:
    matchLabels: {{- include "polder.selector" (list . "gateway") | nindent 6 }}
  template:
    metadata: {{- include "polder.podMetadata" (list . "gateway") | nindent 6 }}
    spec:
      {{- include "polder.podSpec" (list . $gateways) | nindent 6 }}
      automountServiceAccountToken: {{ include "polder.namesServiceAccount" (list . $gateways) }}
      containers:
        - name: polder
          image: {{ ternary (include "polder.image" .) (printf "%s:%s" .Values.image.repository $gateways.imageTag) (empty $gateways.imageTag) | quote }}
          args:
            - kubernetes
            - gateway
            - --ip=$(POD_IP)
            {{- if $isNamed }}
            - --set=advertise_host=$(POD_NAME).{{ include "polder.name" . }}-gateways.{{ include "polder.zone" . }}
            {{- end }}
            {{- include "polder.serverArgs" (list . (include "polder.gatewaySettings" . | fromJson)) | nindent 12 }}
            {{- range $gateways.extraArgs }}
            - {{ quote . }}
            {{- end }}
          resources: {{- toYaml $gateways.resources | nindent 12 }}
          {{- include "polder.probes" . | nindent 10 }}
          {{- include "polder.server" . | nindent 10 }}
      {{- include "polder.serverPod" (list . "gateway") | nindent 6 }}
{{- if $gateways.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{- include "polder.metadata" (list . "-gateway" "gateway") | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: {{ $gateways.kind }}, name: {{ include "polder.name" . }}-gateway}
  minReplicas: {{ $gateways.replicas }}
  maxReplicas: {{ $gateways.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ $gateways.autoscaling.cpuPercent }}}
{{- end }}
{{- if .Values.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "polder.metadata" (list . "-gateway" "gateway") | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "polder.selector" (list . "gateway") | nindent 6 }}
{{- end }}
{{- end }}
