{{- include "polder.defaults" . -}}
apiVersion: v1
kind: Pod
metadata:
  {{- include "polder.metadata" (list . "-test" "test") | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "polder.podSpec" (list . .Values.controller) | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: test
      image: {{ include "polder.image" . | quote }}
      args:
        - kubernetes
        - test
        - --http=https://{{ include "polder.name" . }}.{{ include "polder.zone" . }}:9379
        - --cacert=/etc/polder/root/ca.crt
        - --cert=/etc/polder/root/tls.crt
        - --key=/etc/polder/root/tls.key
      resources: {{- toYaml .Values.controller.resources | nindent 8 }}
      {{- include "polder.container" . | nindent 6 }}
      volumeMounts:
        - {name: root, mountPath: /etc/polder/root, readOnly: true}
  volumes:
    - name: root
      secret: {secretName: {{ include "polder.rootSecret" . | quote }}, defaultMode: 0440}
