image:
  repository: evenkeel
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

replicas: 2
# A HorizontalPodAutoscaler, which then decides instead of `replicas`.
autoscaling:
  enabled: false
  minReplicas: 2
  maxReplicas: 10
  # The share of resources.requests.cpu that each pod should use.
  targetCPUUtilizationPercentage: 70
  # Metrics instead of that one, and the behavior, as in the autoscaler's spec.
  metrics: []
  behavior: {}
# Run one pod on each node that nodeSelector matches, instead of `replicas`.
daemonSet: false

# Forward ports 80 and 443 of the node, the agents' port and service.extraPorts to the pod.
hostPorts: false
# Listen directly in the node's network. The pod then runs as root, with only NET_BIND_SERVICE.
hostNetwork: false

# IP addresses or host names for the status of Ingresses and Gateways, besides the external ones of
# the Service. Set them if its type is not LoadBalancer.
addresses: []

# PROXY headers from the load balancer in front, on all TCP ports of Ingresses, Gateways and agents.
proxyProtocol:
  # The addresses of that load balancer, such as 10.0.0.0/16. Empty: no headers are read.
  trusted: []
  # Reject connections without a header, even from pods. Needed if a server speaks first, as in SMTP.
  required: false

ingress:
  enabled: true
  className: evenkeel
  # Set it to false if the class exists already, as when you take over the class "nginx".
  createClass: true
  # Also serve Ingresses without a class. Without createClass, the existing class decides.
  default: false
  # The addresses in the status of Ingresses: "keep" them as they are, "add" Evenkeel's, or "replace"
  # them with Evenkeel's.
  status: add
  # "nginx" translates the annotations of ingress-nginx, and "none" no annotations.
  annotations: nginx
  # Annotations of ingress-nginx, without their prefix, for each Ingress that does not have them
  # itself, such as {allowlist-source-range: 10.0.0.0/8, force-ssl-redirect: "true"}.
  defaultAnnotations: {}
  errorPages:
    # HTML by status, class or reason, such as {"404": "<h1>Not found</h1>", 5xx: "<h1>Sorry</h1>"}.
    pages: {}
    # Also show them instead of the error pages of pods.
    replace: false
  # Annotations to treat as absent, such as enable-modsecurity.
  ignoredAnnotations: []
  # Hosts that several namespaces may share; "*" stands for all.
  sharedHosts: []
  # The TLS Secret for hosts that have none, as NAMESPACE/NAME.
  defaultCertificate: ""

# Install the definitions of Gateway API first.
gateway:
  enabled: false
  className: evenkeel
  createClass: true
  # Serve only this Gateway, given as NAMESPACE/NAME.
  only: ""
  # Create a Service for each Gateway, with the type, annotations and traffic policy of `service`.
  # Otherwise, all Gateways have the address of that Service.
  separateAddresses: false
  # The addresses of a tunnel or proxy in front, whose X-Forwarded-For the ports of Gateways trust.
  # For the shared ports 80 and 443, set http.trust_forwarded in config.http and config.https.
  trustForwarded: []

# The namespaces to watch; empty: all. Evenkeel then gets a Role in each of them.
namespaces: []

# Forward to Services of type ExternalName.
externalNames: false

service:
  type: LoadBalancer
  labels: {}
  annotations: {}
  # Local keeps the addresses of clients.
  externalTrafficPolicy: Local
  # Ports of Gateways other than 80 and 443, such as {name: dns, port: 53, protocol: UDP}. Not
  # needed with gateway.separateAddresses.
  extraPorts: []
  # Fixed node ports, such as {http: 30080, https: 30443, agents: 30801}.
  nodePorts: {}
  # {https: http} if the load balancer terminates TLS. Set http.trust_forwarded in config.http too.
  targetPorts: {}
  # These fields of a Service can be set too: loadBalancerClass, loadBalancerSourceRanges,
  # loadBalancerIP, allocateLoadBalancerNodePorts, healthCheckNodePort, externalIPs, clusterIP,
  # ipFamilyPolicy and ipFamilies.

# Runs the replicas as a StatefulSet that forms a cluster and accepts agents.
cluster:
  enabled: false
  agentPort: 8001
  # The SHA-256 of each token that agents may use.
  agentTokenHashes: []
  # The TLS Secret for the agents' port. Without it, tokens travel in clear text.
  agentTlsSecret: ""

# Further configuration in TOML.
config:
  # Tables, such as [pool.shop] or [log].
  extra: ""
  # Keys of the listeners on ports 80 and 443, which exist with ingress.enabled.
  http: ""
  https: ""

# A Secret with the keys admin-token and cluster-key. Empty: one with random values is created.
existingSecret: ""

# How long a terminating pod keeps accepting connections, and then waits for open ones.
preStopSeconds: 10
graceSeconds: 30

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

serviceMonitor:
  enabled: false
  labels: {}

resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 512Mi}

podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

# These are merged into the chart's own security contexts of the pod and of its containers. A field
# with the value "unset" is removed, as OpenShift needs it for runAsUser, runAsGroup and fsGroup.
podSecurityContext: {}
securityContext: {}

# A cache on disk, for routes with `cache.disk = true`.
cache:
  # The most that each pod stores, such as 20GiB. Without a size, the cache is only in memory.
  size: ""
  # The source of its volume, such as `hostPath` or `ephemeral`. The default is an emptyDir, which lasts as
  # long as the pod. Each pod needs a folder of its own, which its user may write.
  volume: {}

# Further entries for the pod's volumes, and for the container's volumeMounts, env and envFrom.
extraVolumes: []
extraVolumeMounts: []
extraEnv: []
extraEnvFrom: []

serviceAccount:
  annotations: {}
