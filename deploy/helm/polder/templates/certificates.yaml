{{- include "polder.defaults" . -}}
{{- if eq .Values.tls.source "certManager" }}
{{- $name := include "polder.name" . }}
{{- $issuer := .Values.tls.issuerRef | default (dict "kind" "Issuer" "name" (printf "%s-ca" $name)) }}
{{- $names := list }}
{{- $addresses := list }}
{{- range include "polder.hosts" . | fromJsonArray }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "polder.metadata" (list . "" "node") | nindent 2 }}
spec:
  secretName: {{ include "polder.nodeSecret" . }}
  commonName: node
  dnsNames: {{- toYaml $names | nindent 4 }}
  ipAddresses: {{- toYaml $addresses | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always}
  issuerRef: {{- toYaml $issuer | nindent 4 }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "polder.metadata" (list . "-root" "controller") | nindent 2 }}
spec:
  secretName: {{ include "polder.rootSecret" . }}
  commonName: root
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always}
  issuerRef: {{- toYaml $issuer | nindent 4 }}
{{- if not .Values.tls.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "polder.metadata" (list . "-self-signed" "ca") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "polder.metadata" (list . "-ca" "ca") | nindent 2 }}
spec:
  secretName: {{ $name }}-ca
  commonName: {{ $name }} CA
  isCA: true
  duration: 87600h
  # With the same key, certificates from before and after a renewal trust each other.
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "polder.metadata" (list . "-ca" "ca") | nindent 2 }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}
{{- end }}
