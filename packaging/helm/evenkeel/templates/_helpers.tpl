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

{{/* Not empty if the pods fill the Secret, because Helm only renders the chart and cannot read its values. */}}
{{- define "evenkeel.fillsSecret" -}}
{{ if and (not .Values.existingSecret) (not (lookup "v1" "Secret" .Release.Namespace "")) }}true{{ end }}
{{- end }}

{{/* Takes a table of ours and one of the user, whose fields replace ours. "unset" removes a field. */}}
{{- define "evenkeel.overridden" -}}
{{- $all := first . }}
{{- range $field, $value := last . }}
{{- if eq (toString $value) "unset" }}
{{- $_ := unset $all $field }}
{{- else }}
{{- $_ := set $all $field $value }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{- define "evenkeel.podSecurityContext" -}}
{{- $own := dict "runAsGroup" 65532 "fsGroup" 65532 "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if .Values.hostNetwork }}
{{- /* The node's sysctls cannot be set, and Kubernetes gives capabilities only to root. */}}
{{- $_ := set $own "runAsUser" 0 }}
{{- else }}
{{- /* Gateways name the ports to listen on. This sysctl is safe, and affects only the pod. */}}
{{- $ports := dict "name" "net.ipv4.ip_unprivileged_port_start" "value" "0" }}
{{- $own = merge $own (dict "runAsNonRoot" true "runAsUser" 65532 "sysctls" (list $ports)) }}
{{- end }}
{{- include "evenkeel.overridden" (list $own .Values.podSecurityContext) }}
{{- end }}

{{- define "evenkeel.securityContext" -}}
{{- $capabilities := dict "drop" (list "ALL") }}
{{- if .Values.hostNetwork }}
{{- $_ := set $capabilities "add" (list "NET_BIND_SERVICE") }}
{{- end }}
{{- $own := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" $capabilities }}
{{- include "evenkeel.overridden" (list $own .Values.securityContext) }}
{{- end }}

{{/* The keys of a listener, indented for the ConfigMap. */}}
{{- define "evenkeel.errorPages" }}
    {{- range $key, $_ := (.Values.ingress.errorPages).pages }}
    errors.pages.{{ $key }} = "error-{{ $key }}.html"
    {{- end }}
    {{- if (.Values.ingress.errorPages).replace }}
    errors.replace = true
    {{- end }}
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
- {apiGroups: [gateway.evenkeel], resources: [routepolicies], verbs: [list, watch]}
- {apiGroups: [gateway.evenkeel], resources: [routepolicies/status], verbs: [patch]}
- {apiGroups: [gateway.envoyproxy.io], resources: [securitypolicies], verbs: [list, watch]}
- {apiGroups: [security.istio.io], resources: [authorizationpolicies], verbs: [list, watch]}
- {apiGroups: [kuadrant.io], resources: [authpolicies], verbs: [list, watch]}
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
