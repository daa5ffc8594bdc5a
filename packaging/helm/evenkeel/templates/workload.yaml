{{- $name := include "evenkeel.name" . }}
{{- $hasHostPorts := or .Values.hostNetwork .Values.hostPorts }}
{{- $adminHost := include "evenkeel.adminHost" . }}
{{- $image := printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
apiVersion: apps/v1
kind: {{ include "evenkeel.workload" . }}
metadata:
  name: {{ $name }}
  labels: {{- include "evenkeel.labels" . | nindent 4 }}
spec:
  {{- if not (or .Values.daemonSet (.Values.autoscaling).enabled) }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  {{- if .Values.cluster.enabled }}
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel
  {{- else }}
  {{ if .Values.daemonSet }}updateStrategy{{ else }}strategy{{ end }}:
    {{- if $hasHostPorts }}
    # A new pod cannot start on a node while the old one has its ports.
    rollingUpdate: {maxUnavailable: 1, maxSurge: 0}
    {{- else }}
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
    {{- end }}
  {{- end }}
  selector:
    matchLabels: {{- include "evenkeel.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "evenkeel.labelsWith" (list . .Values.podLabels) | nindent 8 }}
      annotations:
        checksum/config: {{ include (print .Template.BasePath "/config.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      # Its variables, such as EVENKEEL_PORT, are not needed.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds .Values.graceSeconds 5 }}
      {{- if .Values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      securityContext: {{ include "evenkeel.podSecurityContext" . }}
      {{- if include "evenkeel.fillsSecret" . }}
      initContainers:
        - name: fill-secret
          image: {{ $image | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [evenkeel-kubernetes, fill-secret, {{ $name }}]
          {{- with .Values.extraEnv }}
          env: {{ toJson . }}
          {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          securityContext: {{ include "evenkeel.securityContext" . }}
          resources: {{ toJson .Values.resources }}
      {{- end }}
      containers:
        - name: evenkeel
          image: {{ $image | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [evenkeel-kubernetes, run, /etc/evenkeel/evenkeel.toml]
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: EVENKEEL_ADMIN_TOKEN, valueFrom: {secretKeyRef: {name: {{ include "evenkeel.secret" . }}, key: admin-token}}}
            {{- if .Values.cluster.enabled }}
            - {name: EVENKEEL_CLUSTER_KEY, valueFrom: {secretKeyRef: {name: {{ include "evenkeel.secret" . }}, key: cluster-key}}}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          ports:
            - {name: http, containerPort: 80{{ if $hasHostPorts }}, hostPort: 80{{ end }}}
            - {name: https, containerPort: 443{{ if $hasHostPorts }}, hostPort: 443{{ end }}}
            - {name: admin, containerPort: 9900}
            {{- if .Values.hostPorts }}
            {{- if .Values.cluster.enabled }}
            - {containerPort: {{ .Values.cluster.agentPort }}, hostPort: {{ .Values.cluster.agentPort }}}
            {{- end }}
            {{- range .Values.service.extraPorts }}
            {{- $target := .targetPort | default .port }}
            - {containerPort: {{ get (dict "http" 80 "https" 443) (toString $target) | default $target }}, hostPort: {{ .port }}, protocol: {{ .protocol | default "TCP" }}}
            {{- end }}
            {{- end }}
          readinessProbe: {httpGet: {path: /ready, port: admin{{ with $adminHost }}, host: {{ . }}{{ end }}}, periodSeconds: 2}
          livenessProbe: {httpGet: {path: /health, port: admin{{ with $adminHost }}, host: {{ . }}{{ end }}}, periodSeconds: 10, timeoutSeconds: 5}
          lifecycle:
            # Until the nodes and the cloud's load balancer have stopped sending new connections.
            preStop: {sleep: {seconds: {{ .Values.preStopSeconds }}}}
          securityContext: {{ include "evenkeel.securityContext" . }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/evenkeel, readOnly: true}
            - {name: state, mountPath: /var/lib/evenkeel}
            - {name: buffers, mountPath: /tmp}
            {{- if (.Values.cache).size }}
            - {name: disk-cache, mountPath: /var/cache/evenkeel}
            {{- end }}
            {{- if .Values.cluster.agentTlsSecret }}
            - {name: agents, mountPath: /etc/evenkeel-agents, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: state, emptyDir: {}}
        - {name: buffers, emptyDir: {}}
        {{- if (.Values.cache).size }}
        - {{ merge (dict "name" "disk-cache") (.Values.cache.volume | default (dict "emptyDir" dict)) | toJson }}
        {{- end }}
        {{- with .Values.cluster.agentTlsSecret }}
        - {name: agents, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "evenkeel.selector" . | nindent 14 }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity: {{ toJson .Values.affinity }}
      priorityClassName: {{ quote .Values.priorityClassName }}
{{- /* Draining a node does not evict the pods of a DaemonSet. */}}
{{- if and .Values.podDisruptionBudget.enabled (not .Values.daemonSet) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "evenkeel.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  selector:
    matchLabels: {{- include "evenkeel.selector" . | nindent 6 }}
{{- end }}
