{{- if and .Values.ingress.enabled .Values.ingress.createClass }}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ quote .Values.ingress.className }}
  labels: {{- include "evenkeel.labels" . | nindent 4 }}
  annotations:
    ingressclass.kubernetes.io/is-default-class: {{ quote .Values.ingress.default }}
spec:
  controller: evenkeel/ingress-controller
{{- end }}
{{- if and .Values.gateway.enabled .Values.gateway.createClass }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ quote .Values.gateway.className }}
  labels: {{- include "evenkeel.labels" . | nindent 4 }}
spec:
  controllerName: evenkeel/gateway-controller
{{- end }}
