apiVersion: v2
name: evenkeel
description: A load balancer for Ingress and Gateway API
type: application
version: 0.9.0
appVersion: 0.9.0
# The sleep action of preStop is enabled from this version on.
kubeVersion: ">=1.30.0-0"
