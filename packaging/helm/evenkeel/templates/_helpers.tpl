{{- define "evenkeel.name" -}}
{{ contains "evenkeel" .Release.Name | ternary .Release.Name (printf "%s-evenkeel" .Release.Name) | trunc 46 | trimSuffix "-" }}
{{- end }}

{{- define "evenkeel.selector" -}}
app.kubernetes.io/name: evenkeel
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "evenkeel.labels" -}}
{{ include "evenkeel.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Takes the context and further labels. These cannot change ours, on which selectors depend. */}}
{{- define "evenkeel.labelsWith" -}}
{{ merge (include "evenkeel.labels" (first .) | fromYaml) (last . | default dict) | toYaml }}
{{- end }}

{{- define "evenkeel.workload" -}}
{{ if .Values.cluster.enabled }}StatefulSet{{ else if .Values.daemonSet }}DaemonSet{{ else }}Deployment{{ end }}
{{- end }}

{{/* Empty for all addresses. The node's may be public, so they are used only if Prometheus needs them. */}}
{{- define "evenkeel.adminHost" -}}
{{ if and .Values.hostNetwork (not .Values.serviceMonitor.enabled) }}127.0.0.1{{ end }}
{{- end }}

{{/* The keys of a listener, indented for the ConfigMap. */}}
{{- define "evenkeel.proxyProtocol" }}
    {{- if (.Values.proxyProtocol).trusted }}
    proxy_protocol = "{{ if .Values.proxyProtocol.required }}require{{ else }}accept{{ end }}"
    trusted = {{ toJson .Values.proxyProtocol.trusted }}
    {{- end }}
{{- end }}

{{- define "evenkeel.secret" -}}
{{ .Values.existingSecret | default (include "evenkeel.name" .) }}
{{- end }}

{{/* Not empty if each Gateway gets a Service. */}}
{{- define "evenkeel.gatewayServices" -}}
{{ if and .Values.gateway.enabled .Values.gateway.separateAddresses }}true{{ end }}
{{- end }}

{{/* What it needs in each watched namespace. */}}
{{- define "evenkeel.namespacedRules" -}}
- {apiGroups: [""], resources: [services], verbs: [list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
{{- if or .Values.ingress.enabled .Values.gateway.enabled }}
- {apiGroups: [""], resources: [secrets], verbs: [list, watch]}
- {apiGroups: [""], resources: [events], verbs: [create]}
{{- end }}
{{- if .Values.ingress.enabled }}
- {apiGroups: [networking.k8s.io], resources: [ingresses], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [patch]}
{{- end }}
{{- if .Values.gateway.enabled }}
- {apiGroups: [""], resources: [configmaps], verbs: [list, watch]}
- {apiGroups: [gateway.networking.k8s.io], resources: [referencegrants], verbs: [list, watch]}
{{- range list "gateways" "listenersets" "httproutes" "grpcroutes" "tlsroutes" "tcproutes" "udproutes" "backendtlspolicies" }}
- {apiGroups: [gateway.networking.k8s.io], resources: [{{ . }}], verbs: [list, watch]}
- {apiGroups: [gateway.networking.k8s.io], resources: [{{ . }}/status], verbs: [patch]}
{{- end }}
{{- end }}
{{- end }}

{{- define "evenkeel.subjects" -}}
subjects:
  - {kind: ServiceAccount, name: {{ include "evenkeel.name" . }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
