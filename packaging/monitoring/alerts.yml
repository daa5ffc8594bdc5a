# Alerts for Prometheus; see docs/operations/monitoring.md. Their tests are in alerts_test.yml.
groups:
  - name: evenkeel
    rules:
      - alert: EvenkeelUnreachable
        expr: up{job="evenkeel"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."

      - alert: EvenkeelNotReady
        expr: evenkeel_ready == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} accepts no work; see `evenkeel status`."

      - alert: EvenkeelWorkerStalled
        expr: evenkeel_workers_stalled > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A worker of {{ $labels.instance }} does not respond; restart it, and please report the log."

      - alert: EvenkeelPoolDown
        expr: evenkeel_pool_unavailable == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No target of {{ $labels.pool }} works; `evenkeel status targets` says why."

      - alert: EvenkeelClientsNotServed
        expr: evenkeel_traffic_problems{severity="critical"} > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}; `evenkeel status` has the cause and the fix."

      - alert: EvenkeelServiceDegraded
        expr: evenkeel_traffic_problems{severity="warning"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}; `evenkeel status` has the cause and the fix."

      - alert: EvenkeelTargetsDown
        expr: evenkeel_pool_unhealthy_targets > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Some targets of {{ $labels.pool }} do not work; `evenkeel status targets` says why."

      - alert: EvenkeelSeveralPrimaries
        expr: evenkeel_problems{kind="several-primaries"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} sees several primaries in one pool; see `evenkeel status`."

      - alert: EvenkeelRouterConflict
        expr: evenkeel_problems{kind="router-conflict"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} and another machine claim the same virtual address; see `evenkeel status`."

      - alert: EvenkeelNodeDown
        expr: evenkeel_problems{kind="node-down"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot reach a node of its cluster; see `evenkeel status nodes`."

      - alert: EvenkeelAgentDisconnected
        expr: evenkeel_problems{kind="agent-disconnected"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no tunnel to its balancer; see `evenkeel status`."

      - alert: EvenkeelReloadRejected
        expr: evenkeel_config_last_reload_successful == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rejected its configuration file, and a restart may fail; see `evenkeel status`."

      - alert: EvenkeelNeedsAttention
        expr: evenkeel_problems{kind=~"router-fault|keys-failing|node-degraded|node-differs|notifications-failing"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}; see `evenkeel status`."

      # This alert and the next are silent while all sites work, since one client can cause many errors.
      - alert: EvenkeelServerErrors
        expr: (sum by (instance, pool) (rate(evenkeel_target_answers_total{class="5xx"}[5m])) / sum by (instance, pool) (rate(evenkeel_target_answers_total[5m])) > 0.05) unless on (instance) (sum by (instance) (evenkeel_site_state) unless sum by (instance) (evenkeel_site_state{state=~"down|degraded"}))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "More than 5 % of the responses of {{ $labels.pool }} are errors."

      # TCP listeners count only connections, so both metrics are needed.
      - alert: EvenkeelRequestsFail
        expr: (sum by (instance, listener, reason) (rate(evenkeel_requests_ended_total{reason=~"no-target|breaker-open|queue-full|queue-timeout|listener-full|overloaded|local-ports-exhausted|not-resolved|unreachable|connect-refused|connect-timeout|connect-failed|connect-forbidden|source-forbidden|source-not-local|tls-verify-failed|tls-handshake-failed|tls-broken|agent-gone|tunnel-lost|tunnel-full|loop|request-timeout|target-closed-early|bad-response|protocol-mismatch|answer-head-too-large|answer-too-many-headers|keys-missing|auth-failed|filter-failed"}[5m])) > 0.1 or sum by (instance, listener, reason) (rate(evenkeel_connections_ended_total{reason=~"no-target|breaker-open|queue-full|queue-timeout|listener-full|overloaded|local-ports-exhausted|not-resolved|unreachable|connect-refused|connect-timeout|connect-failed|connect-forbidden|source-forbidden|source-not-local|tls-verify-failed|tls-handshake-failed|tls-broken|agent-gone|tunnel-lost|tunnel-full|loop"}[5m])) > 0.1) unless on (instance) (sum by (instance) (evenkeel_site_state) unless sum by (instance) (evenkeel_site_state{state=~"down|degraded"}))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Requests or connections to {{ $labels.listener }} end with {{ $labels.reason }}."

      # Estimated from the bucket between 1.6 and 3.3 s.
      - alert: EvenkeelSlowAnswers
        expr: histogram_quantile(0.99, sum by (instance, pool, le) (rate(evenkeel_target_latency_seconds_bucket[5m]))) > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One response in a hundred of {{ $labels.pool }} takes about two seconds or more."

      - alert: EvenkeelListenerAlmostFull
        expr: evenkeel_listener_connections_open / evenkeel_listener_connections_max > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.listener }} is near its `max_connections`."

      - alert: EvenkeelCannotAccept
        expr: increase(evenkeel_accept_errors_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.listener }} lacks descriptors or memory."

      - alert: EvenkeelDiscoveryFails
        expr: evenkeel_pool_discovery_up == 0 or max without (target) (evenkeel_target_stale) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The targets of {{ $labels.pool }} are not up to date; see `evenkeel status pools`."

      - alert: EvenkeelCertificateExpires
        expr: evenkeel_problems{kind="certificate-expiring"} > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} was not renewed in time; see `evenkeel status certificates`."

      - alert: EvenkeelCertificateExpired
        expr: evenkeel_problems{kind="certificate-expired"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} uses an expired certificate; see `evenkeel status`."

      - alert: EvenkeelCertificateMissing
        expr: evenkeel_problems{kind=~"certificate-missing|renewal-overdue"} > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} lacks a certificate, or soon will; see `evenkeel status certificates`."

      - alert: EvenkeelRenewalFailing
        expr: evenkeel_problems{kind="renewal-failing"} > 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot renew a certificate; see `evenkeel status certificates`."

      - alert: EvenkeelCertificateBroken
        expr: evenkeel_certificate_broken == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} is broken, so its sites do not survive a restart; see `evenkeel status certificates`."

      - alert: EvenkeelPeerMissing
        expr: evenkeel_peers_connected < evenkeel_peers_expected
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not share certificates, limits and bans with all nodes."

      - alert: EvenkeelLimitsUnshared
        expr: rate(evenkeel_limit_unshared_total[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Shared rate limits at {{ $labels.instance }} miss requests; compare the nodes' configurations."

      - alert: EvenkeelLogLinesLost
        expr: increase(evenkeel_access_log_dropped_total[10m]) > 0 or increase(evenkeel_audit_log_dropped_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} loses log lines; look at its disk."

      - alert: EvenkeelPanic
        expr: increase(evenkeel_panics_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A bug has ended a connection of {{ $labels.listener }}; please report it with the log."
