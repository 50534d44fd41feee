{{/* Adds the defaults of missing values. With --reuse-values, Helm has only the values of the release's earlier chart. Every template begins with this. */}}
{{- define "polder.defaults" -}}
{{- include "polder.fill" (list .Values (.Files.Get "files/defaults.yaml" | fromYaml)) -}}
{{- end -}}

{{/* Takes (list VALUES DEFAULTS). In Kubernetes' own structures a missing key was removed on purpose, with null. */}}
{{- define "polder.fill" -}}
{{- $values := first . -}}
{{- range $key, $default := last . -}}
{{- $value := index $values $key -}}
{{- if kindIs "invalid" $value -}}
{{- $_ := set $values $key $default -}}
{{- else if and (kindIs "map" $default) (not (has $key (list "resources" "podSecurityContext"))) -}}
{{- include "polder.fill" (list $value $default) -}}
{{- end -}}
{{- end -}}
{{- end -}}
