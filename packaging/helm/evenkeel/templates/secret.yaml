{{- if not .Values.existingSecret }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "evenkeel.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "evenkeel.name" . }}
  labels: {{- include "evenkeel.labels" . | nindent 4 }}
data:
  {{- range list "admin-token" "cluster-key" }}
  {{ . }}: {{ get $old . | default (randAlphaNum 48 | b64enc) }}
  {{- end }}
{{- end }}
