{{- $name := include "evenkeel.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "evenkeel.labels" . | nindent 4 }}
data:
  {{- range $key, $page := (.Values.ingress.errorPages).pages }}
  error-{{ $key }}.html: {{ toJson $page }}
  {{- end }}
  evenkeel.toml: |
    grace = "{{ .Values.graceSeconds }}s"
    state_dir = "/var/lib/evenkeel"
    {{- with (.Values.cache).size }}

    [cache.disk]
    folder = "/var/cache/evenkeel"
    size = {{ toJson . }}
    {{- end }}

    [admin]
    bind = "{{ include "evenkeel.adminHost" . }}:9900"
    token.env = "EVENKEEL_ADMIN_TOKEN"

    [kubernetes]
    address_from = "{{ .Release.Namespace }}/{{ $name }}"
    lease = "{{ .Release.Namespace }}/{{ $name }}"
    external_names = {{ .Values.externalNames }}
    {{- with .Values.addresses }}
    addresses = {{ toJson . }}
    {{- end }}
    {{- with .Values.namespaces }}
    namespaces = {{ toJson . }}
    {{- end }}
    {{- if .Values.gateway.enabled }}
    gateway_class = {{ toJson .Values.gateway.className }}
    {{- include "evenkeel.proxyProtocol" . }}
    {{- with .Values.gateway.trustForwarded }}
    trust_forwarded = {{ toJson . }}
    {{- end }}
    {{- with .Values.gateway.only }}
    gateway = {{ toJson . }}
    {{- end }}
    {{- end }}
    {{- if include "evenkeel.gatewayServices" . }}

    [kubernetes.gateway_services]
    service_type = {{ toJson .Values.service.type }}
    external_traffic_policy = {{ toJson .Values.service.externalTrafficPolicy }}
    {{- range $key, $value := .Values.service.annotations }}
    annotations.{{ toJson $key }} = {{ toString $value | toJson }}
    {{- end }}
    {{- end }}
    {{- if .Values.ingress.enabled }}

    [kubernetes.ingress]
    class = {{ toJson .Values.ingress.className }}
    listeners = ["http", "https"]
    annotations = {{ toJson .Values.ingress.annotations }}
    {{- with .Values.ingress.status }}
    status = {{ toJson . }}
    {{- end }}
    {{- range $name, $value := .Values.ingress.defaultAnnotations }}
    default_annotations.{{ $name }} = {{ kindIs "string" $value | ternary $value (toJson $value) | toJson }}
    {{- end }}
    {{- with .Values.ingress.ignoredAnnotations }}
    ignored_annotations = {{ toJson . }}
    {{- end }}
    {{- with .Values.ingress.sharedHosts }}
    shared_hosts = {{ toJson . }}
    {{- end }}
    {{- with .Values.ingress.defaultCertificate }}
    default_certificate = {{ toJson . }}
    {{- end }}

    [listener.http]
    bind = ":80"
    protocol = "http"
    http.h2c = true
    {{- include "evenkeel.proxyProtocol" . }}
    {{- include "evenkeel.errorPages" . }}
    {{- .Values.config.http | nindent 4 }}

    [listener.https]
    bind = ":443"
    protocol = "http"
    tls.min_version = "1.2"
    {{- include "evenkeel.proxyProtocol" . }}
    {{- include "evenkeel.errorPages" . }}
    {{- .Values.config.https | nindent 4 }}
    {{- end }}
    {{- if .Values.cluster.enabled }}

    [cluster]
    join = "{{ $name }}-nodes"
    key.env = "EVENKEEL_CLUSTER_KEY"

    [listener.agents]
    bind = ":{{ .Values.cluster.agentPort }}"
    protocol = "tunnel"
    {{- include "evenkeel.proxyProtocol" . }}
    {{- if .Values.cluster.agentTlsSecret }}
    tls.certificates = { cert = "/etc/evenkeel-agents/tls.crt", key = "/etc/evenkeel-agents/tls.key" }
    {{- end }}
    {{- if not .Values.cluster.agentTokenHashes }}
    {{- fail "cluster.enabled needs cluster.agentTokenHashes; get a hash with: printf %s TOKEN | sha256sum" }}
    {{- end }}
    {{- range .Values.cluster.agentTokenHashes }}

    [[listener.agents.tunnel.tokens]]
    sha256 = {{ toJson . }}
    {{- end }}
    {{- end }}
    {{- .Values.config.extra | nindent 4 }}
