{{- include "polder.defaults" . -}}
{{- define "polder.nodeTemplate" -}}
metadata: {{- include "polder.podMetadata" (list . "node") | nindent 2 }}
spec:
  {{- include "polder.podSpec" (list . .Values.nodes) | nindent 2 }}
  automountServiceAccountToken: {{ or .Values.zones.enabled (include "polder.namesServiceAccount" (list . .Values.nodes)) }}
  {{- if not .Values.nodes.affinity }}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "polder.selector" (list . "node") | fromYaml)) }}
  affinity:
    podAntiAffinity:
      {{- if eq .Values.nodes.antiAffinity "required" }}
      requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 8 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 8 }}
      {{- end }}
  {{- end }}
  containers:
    - name: polder
      image: {{ include "polder.image" . | quote }}
      args:
        - kubernetes
        - node
        - --pod=$(POD_NAME)
        - --volume=/var/lib/polder
        - --bootstrap=/etc/polder/bootstrap
        {{- if .Values.zones.enabled }}
        - --machine=$(NODE_NAME)
        - --zone-label={{ .Values.zones.zoneLabel }}
        - --region-label={{ .Values.zones.regionLabel }}
        {{- end }}
        {{- include "polder.serverArgs" (list . .Values.settings) | nindent 8 }}
        {{- range .Values.nodes.extraArgs }}
        - {{ quote . }}
        {{- end }}
      resources: {{- toYaml .Values.nodes.resources | nindent 8 }}
      {{- include "polder.probes" . | nindent 6 }}
      {{- include "polder.server" . | nindent 6 }}
        - {name: data, mountPath: /var/lib/polder}
        - {name: bootstrap, mountPath: /etc/polder/bootstrap, readOnly: true}
  {{- include "polder.serverPod" (list . "node") | nindent 2 }}
    - name: bootstrap
      configMap: {name: {{ include "polder.name" . }}-bootstrap}
{{- end -}}

{{- include "polder.check" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "polder.metadata" (list . "" "node") | nindent 2 }}
  annotations:
    polder/checksum: {{ include "polder.checksum" . | quote }}
spec:
  # The controller sets replicas and updateStrategy. They are left out here, so that Helm never resets them.
  serviceName: {{ include "polder.name" . }}-nodes
  # No node is ready before a majority runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "polder.selector" (list . "node") | nindent 6 }}
  template: {{- include "polder.nodeTemplate" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
{{- if .Values.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "polder.metadata" (list . "" "node") | nindent 2 }}
spec:
  # The controller sets maxUnavailable: 1 while every node has caught up, and 0 otherwise.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "polder.selector" (list . "node") | nindent 6 }}
{{- end }}
