{{- include "polder.defaults" . -}}
{{- if .Values.networkPolicy.enabled }}
{{- $servers := list (dict "key" "app.kubernetes.io/component" "operator" "In" "values" (list "node" "gateway")) }}
{{- $release := dict "matchLabels" (include "polder.selector" (list .) | fromYaml) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "polder.metadata" (list . "" "node") | nindent 2 }}
spec:
  podSelector: {{- toYaml $release | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8379}]
      from:
        - podSelector: {{- merge (dict "matchExpressions" $servers) $release | toYaml | nindent 12 }}
    - ports: [{port: 9379}]
      from: {{- concat (list (dict "podSelector" $release)) .Values.networkPolicy.monitoring | toYaml | nindent 8 }}
    {{- /* An empty `from` would admit everybody. */}}
    {{- with .Values.networkPolicy.clients }}
    - ports:
        {{- range (include "polder.clientPorts" $ | fromYaml).ports }}
        - port: {{ .port }}
        {{- end }}
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- if and .Values.discovery.enabled (or .Values.networkPolicy.clients .Values.networkPolicy.dns) }}
    - ports: [{port: 8600, protocol: UDP}, {port: 8600, protocol: TCP}]
      from: {{- concat .Values.networkPolicy.clients .Values.networkPolicy.dns | toYaml | nindent 8 }}
    {{- end }}
{{- with .Values.networkPolicy.egress }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "polder.metadata" (list $ "-egress" "node") | nindent 2 }}
spec:
  podSelector: {{- merge (dict "matchExpressions" $servers) $release | toYaml | nindent 4 }}
  policyTypes: [Egress]
  egress:
    - to:
        - podSelector: {{- toYaml $release | nindent 12 }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    # A policy sees the port of the pod behind a Service, and OpenShift's DNS pods listen on 5353.
    - ports: [{port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
      to:
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: openshift-dns}}
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}
