{{- include "polder.defaults" . -}}
{{- $name := include "polder.name" . }}
{{- $job := printf "polder/%s/%s" .Release.Namespace $name }}
{{- if .Values.metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- merge (dict "labels" (deepCopy .Values.metrics.serviceMonitor.labels)) (include "polder.metadata" (list . "" "monitoring") | fromYaml) | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "polder.selector" (list .) | nindent 6 }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [node, gateway]}
  endpoints:
    - port: https
      scheme: https
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      # Polder's label `namespace` names its own namespaces, and the dashboards rely on it.
      honorLabels: true
      tlsConfig:
        serverName: {{ $name }}.{{ .Release.Namespace }}.svc
        ca:
          secret: {name: {{ include "polder.nodeSecret" . | quote }}, key: ca.crt}
      authorization:
        credentials: {name: {{ $name }}-metrics, key: token}
      # The rules and dashboards expect one job for each cluster.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.metrics.rules.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- merge (dict "labels" (deepCopy .Values.metrics.rules.labels)) (include "polder.metadata" (list . "" "monitoring") | fromYaml) | toYaml | nindent 2 }}
spec: {{- .Files.Get "files/alerts.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
