{{- include "polder.defaults" . -}}
{{- $ports := (include "polder.clientPorts" . | fromYaml).ports }}
apiVersion: v1
kind: Service
metadata:
  {{- include "polder.metadata" (list . "" "client") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "polder.selector" (list . (ternary "gateway" "node" .Values.gateways.enabled)) | nindent 4 }}
  ports: {{- toYaml $ports | nindent 4 }}
---
# The nodes' DNS names. They must resolve before any node is ready.
apiVersion: v1
kind: Service
metadata: {{- include "polder.metadata" (list . "-nodes" "node") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "polder.selector" (list . "node") | nindent 4 }}
  ports: {{- toYaml $ports | nindent 4 }}
    - {name: peer, port: 8379}
---
# The ready nodes, at which new nodes and gateways join.
apiVersion: v1
kind: Service
metadata: {{- include "polder.metadata" (list . "-join" "join") | nindent 2 }}
spec:
  clusterIP: None
  selector: {{- include "polder.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: peer, port: 8379}
{{- if .Values.discovery.enabled }}
---
# DNS has no login, so it is never part of a load balancer that service.type asks for.
apiVersion: v1
kind: Service
metadata: {{- include "polder.metadata" (list . "-dns" "dns") | nindent 2 }}
spec:
  {{- with .Values.discovery.dnsClusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector: {{- include "polder.selector" (list . (ternary "gateway" "node" .Values.gateways.enabled)) | nindent 4 }}
  ports:
    - {name: dns, port: 53, targetPort: 8600, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: 8600, protocol: TCP}
{{- end }}
{{- if and .Values.gateways.enabled (or .Values.metrics.serviceMonitor.enabled (eq .Values.gateways.kind "StatefulSet")) }}
---
# Every gateway, for Prometheus and for the DNS names of a StatefulSet's pods.
apiVersion: v1
kind: Service
metadata: {{- include "polder.metadata" (list . "-gateways" "gateway") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "polder.selector" (list . "gateway") | nindent 4 }}
  ports:
    - {name: https, port: 9379}
{{- end }}
