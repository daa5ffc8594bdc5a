# Tests of alerts.yml: promtool test rules packaging/monitoring/alerts_test.yml
# Samples are a minute apart. `a+bxn` is a, a + b, … a + n × b; `_` is a missed scrape.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: one missed scrape and other jobs do not count
    interval: 1m
    input_series:
      - { series: 'up{instance="a", job="evenkeel"}', values: '1 0 1 0 0 0' }
      - { series: 'up{instance="a", job="other"}', values: '0x5' }
    alert_rule_test:
      - { alertname: EvenkeelUnreachable, eval_time: 2m, exp_alerts: [] }
      - { alertname: EvenkeelUnreachable, eval_time: 3m, exp_alerts: [] }
      - alertname: EvenkeelUnreachable
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, job: evenkeel }
            exp_annotations: { summary: "a does not respond to scrapes." }

  - name: a restart is shorter than a stop that hangs
    interval: 1m
    input_series:
      - { series: 'evenkeel_ready{instance="a"}', values: '1 0 0 stale 1 0x10' }
    alert_rule_test:
      - { alertname: EvenkeelNotReady, eval_time: 3m, exp_alerts: [] }
      - { alertname: EvenkeelNotReady, eval_time: 9m, exp_alerts: [] }
      - alertname: EvenkeelNotReady
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: "a accepts no work; see `evenkeel status`." }

  - name: a worker recovers, and then does not
    interval: 1m
    input_series:
      - { series: 'evenkeel_workers_stalled{instance="a"}', values: '0 1 0 1 1' }
    alert_rule_test:
      - { alertname: EvenkeelWorkerStalled, eval_time: 2m, exp_alerts: [] }
      - { alertname: EvenkeelWorkerStalled, eval_time: 3m, exp_alerts: [] }
      - alertname: EvenkeelWorkerStalled
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: "A worker of a does not respond; restart it, and please report the log." }

  - name: an empty pool counts only if clients depend on it
    interval: 1m
    input_series:
      - { series: 'evenkeel_pool_unavailable{instance="a", pool="app"}', values: '1 0 1 1' }
      - { series: 'evenkeel_pool_unavailable{instance="a", pool="unused"}', values: '0x3' }
      - { series: 'evenkeel_pool_targets{instance="a", pool="unused", state="up"}', values: '0x3' }
    alert_rule_test:
      - { alertname: EvenkeelPoolDown, eval_time: 1m, exp_alerts: [] }
      - alertname: EvenkeelPoolDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, pool: app }
            exp_annotations: { summary: "No target of app works; `evenkeel status targets` says why." }

  - name: a deployment and a standby do not count
    interval: 1m
    input_series:
      - { series: 'evenkeel_pool_unhealthy_targets{instance="a", pool="app"}', values: '1 1 1 0 1 2 1 1 1 1' }
      - { series: 'evenkeel_pool_unhealthy_targets{instance="a", pool="db"}', values: '0x9' }
      - { series: 'evenkeel_pool_targets{instance="a", pool="db", state="down"}', values: '1x9' }
    alert_rule_test:
      - { alertname: EvenkeelTargetsDown, eval_time: 3m, exp_alerts: [] }
      - { alertname: EvenkeelTargetsDown, eval_time: 8m, exp_alerts: [] }
      - alertname: EvenkeelTargetsDown
        eval_time: 9m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, pool: app }
            exp_annotations: { summary: "Some targets of app do not work; `evenkeel status targets` says why." }

  - name: problems of clients alert by their severity, and notices do not
    interval: 1m
    input_series:
      - { series: 'evenkeel_traffic_problems{instance="a", kind="requests-failing", severity="critical"}', values: '1x3' }
      - { series: 'evenkeel_traffic_problems{instance="a", kind="requests-slow", severity="warning"}', values: '1x3' }
      - { series: 'evenkeel_traffic_problems{instance="a", kind="busy-client", severity="notice"}', values: '1x3' }
    alert_rule_test:
      - { alertname: EvenkeelClientsNotServed, eval_time: 1m, exp_alerts: [] }
      - alertname: EvenkeelClientsNotServed
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, kind: requests-failing }
            exp_annotations: { summary: "a reports requests-failing; `evenkeel status` has the cause and the fix." }
      - { alertname: EvenkeelServiceDegraded, eval_time: 1m, exp_alerts: [] }
      - alertname: EvenkeelServiceDegraded
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, kind: requests-slow }
            exp_annotations: { summary: "a reports requests-slow; `evenkeel status` has the cause and the fix." }

  - name: a failover is shorter than a split
    interval: 1m
    input_series:
      - { series: 'evenkeel_problems{instance="a", kind="several-primaries"}', values: '1 0 0 1 1' }
      - { series: 'evenkeel_problems{instance="a", kind="targets-down"}', values: '1x4' }
    alert_rule_test:
      - { alertname: EvenkeelSeveralPrimaries, eval_time: 1m, exp_alerts: [] }
      - { alertname: EvenkeelSeveralPrimaries, eval_time: 3m, exp_alerts: [] }
      - alertname: EvenkeelSeveralPrimaries
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, kind: several-primaries }
            exp_annotations: { summary: "a sees several primaries in one pool; see `evenkeel status`." }

  - name: two machines keep one virtual address
    interval: 1m
    input_series:
      - { series: 'evenkeel_problems{instance="a", kind="router-conflict"}', values: '1 0 1 1' }
    alert_rule_test:
      - { alertname: EvenkeelRouterConflict, eval_time: 1m, exp_alerts: [] }
      - alertname: EvenkeelRouterConflict
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, kind: router-conflict }
            exp_annotations: { summary: "a and another machine claim the same virtual address; see `evenkeel status`." }

  - name: a node restarts, and then stays away
    interval: 1m
    input_series:
      - { series: 'evenkeel_problems{instance="a", kind="node-down"}', values: '1 0 0 1 1' }
      - { series: 'evenkeel_problems{instance="a", kind="targets-down"}', values: '1x4' }
    alert_rule_test:
      - { alertname: EvenkeelNodeDown, eval_time: 1m, exp_alerts: [] }
      - { alertname: EvenkeelNodeDown, eval_time: 3m, exp_alerts: [] }
      - alertname: EvenkeelNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, kind: node-down }
            exp_annotations: { summary: "a cannot reach a node of its cluster; see `evenkeel status nodes`." }

  - name: an agent reconnects, and then does not
    interval: 1m
    input_series:
      - { series: 'evenkeel_problems{instance="a", kind="agent-disconnected"}', values: '1 0 0 1 1' }
      - { series: 'evenkeel_problems{instance="a", kind="targets-down"}', values: '1x4' }
    alert_rule_test:
      - { alertname: EvenkeelAgentDisconnected, eval_time: 1m, exp_alerts: [] }
      - { alertname: EvenkeelAgentDisconnected, eval_time: 3m, exp_alerts: [] }
      - alertname: EvenkeelAgentDisconnected
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, kind: agent-disconnected }
            exp_annotations: { summary: "a has no tunnel to its balancer; see `evenkeel status`." }

  - name: a mistake is corrected, and then is not
    interval: 1m
    input_series:
      - { series: 'evenkeel_config_last_reload_successful{instance="a"}', values: '1 0 0 1 0x5 1' }
    alert_rule_test:
      - { alertname: EvenkeelReloadRejected, eval_time: 3m, exp_alerts: [] }
      - { alertname: EvenkeelReloadRejected, eval_time: 8m, exp_alerts: [] }
      - alertname: EvenkeelReloadRejected
        eval_time: 9m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a rejected its configuration file, and a restart may fail; see `evenkeel status`." }
      - { alertname: EvenkeelReloadRejected, eval_time: 10m, exp_alerts: [] }

  - name: notices and problems with their own alert do not count
    interval: 1m
    input_series:
      - { series: 'evenkeel_problems{instance="a", kind="router-fault"}', values: '1x10' }
      - { series: 'evenkeel_problems{instance="a", kind="keys-failing"}', values: '1x10' }
      - { series: 'evenkeel_problems{instance="a", kind="node-degraded"}', values: '1x10' }
      - { series: 'evenkeel_problems{instance="a", kind="node-differs"}', values: '1x10' }
      - { series: 'evenkeel_problems{instance="a", kind="unsaved-changes"}', values: '1x10' }
      - { series: 'evenkeel_problems{instance="a", kind="node-down"}', values: '1x10' }
    alert_rule_test:
      - { alertname: EvenkeelNeedsAttention, eval_time: 9m, exp_alerts: [] }
      - alertname: EvenkeelNeedsAttention
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, kind: router-fault }
            exp_annotations: { summary: "a reports router-fault; see `evenkeel status`." }
          - exp_labels: { severity: warning, instance: a, kind: keys-failing }
            exp_annotations: { summary: "a reports keys-failing; see `evenkeel status`." }
          - exp_labels: { severity: warning, instance: a, kind: node-degraded }
            exp_annotations: { summary: "a reports node-degraded; see `evenkeel status`." }
          - exp_labels: { severity: warning, instance: a, kind: node-differs }
            exp_annotations: { summary: "a reports node-differs; see `evenkeel status`." }

  - name: 6 % of the responses of all targets
    interval: 1m
    input_series:
      - { series: 'evenkeel_target_answers_total{instance="a", pool="app", target="t1", class="2xx"}', values: '0+940x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="app", target="t1", class="5xx"}', values: '0x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="app", target="t2", class="2xx"}', values: '0x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="app", target="t2", class="5xx"}', values: '0+60x15' }
    alert_rule_test:
      - { alertname: EvenkeelServerErrors, eval_time: 5m, exp_alerts: [] }
      - alertname: EvenkeelServerErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, pool: app }
            exp_annotations: { summary: "More than 5 % of the responses of app are errors." }

  - name: errors count only while a site is in trouble
    interval: 1m
    input_series:
      - { series: 'evenkeel_target_answers_total{instance="a", pool="app", class="5xx"}', values: '0+60x15' }
      - { series: 'evenkeel_requests_ended_total{instance="a", listener="web", reason="request-timeout"}', values: '0+60x15' }
      - { series: 'evenkeel_site_state{instance="a", listener="web", state="working"}', values: '1x15' }
      - { series: 'evenkeel_target_answers_total{instance="b", pool="app", class="5xx"}', values: '0+60x15' }
      - { series: 'evenkeel_site_state{instance="b", listener="web", state="down"}', values: '1x15' }
    alert_rule_test:
      - { alertname: EvenkeelRequestsFail, eval_time: 15m, exp_alerts: [] }
      - alertname: EvenkeelServerErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b, pool: app }
            exp_annotations: { summary: "More than 5 % of the responses of app are errors." }

  - name: 4 %, client errors, an idle pool, one short burst, and a restart
    interval: 1m
    input_series:
      - { series: 'evenkeel_target_answers_total{instance="a", pool="app", target="t1", class="2xx"}', values: '0+960x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="app", target="t1", class="5xx"}', values: '0+40x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="missing", target="t1", class="4xx"}', values: '0+100x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="missing", target="t1", class="5xx"}', values: '0x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="idle", target="t1", class="2xx"}', values: '7x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="idle", target="t1", class="5xx"}', values: '7x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="burst", target="t1", class="2xx"}', values: '0+100x15' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="burst", target="t1", class="5xx"}', values: '0x3 100 100x10' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="restarted", target="t1", class="2xx"}', values: '9000+100x4 0+100x10' }
      - { series: 'evenkeel_target_answers_total{instance="a", pool="restarted", target="t1", class="5xx"}', values: '900x4 0x10' }
    alert_rule_test:
      - { alertname: EvenkeelServerErrors, eval_time: 7m, exp_alerts: [] }
      - { alertname: EvenkeelServerErrors, eval_time: 9m, exp_alerts: [] }
      - { alertname: EvenkeelServerErrors, eval_time: 10m, exp_alerts: [] }
      - { alertname: EvenkeelServerErrors, eval_time: 15m, exp_alerts: [] }

  - name: HTTP, TCP, UDP and agents, each once
    interval: 1m
    input_series:
      - { series: 'evenkeel_requests_ended_total{instance="a", listener="web", reason="no-target"}', values: '0+60x15' }
      - { series: 'evenkeel_connections_ended_total{instance="a", listener="web", reason="no-target"}', values: '0+60x15' }
      - { series: 'evenkeel_connections_ended_total{instance="a", listener="tcp", reason="connect-refused"}', values: '0+60x15' }
      - { series: 'evenkeel_requests_ended_total{instance="a", listener="udp", reason="unreachable"}', values: '0+60x15' }
      - { series: 'evenkeel_requests_ended_total{instance="a", listener="agents", reason="tunnel-lost"}', values: '0+60x15' }
      - { series: 'evenkeel_requests_ended_total{instance="a", listener="secure", reason="tls-verify-failed"}', values: '0+60x15' }
    alert_rule_test:
      - { alertname: EvenkeelRequestsFail, eval_time: 5m, exp_alerts: [] }
      - alertname: EvenkeelRequestsFail
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, listener: web, reason: no-target }
            exp_annotations: { summary: "Requests or connections to web end with no-target." }
          - exp_labels: { severity: critical, instance: a, listener: tcp, reason: connect-refused }
            exp_annotations: { summary: "Requests or connections to tcp end with connect-refused." }
          - exp_labels: { severity: critical, instance: a, listener: udp, reason: unreachable }
            exp_annotations: { summary: "Requests or connections to udp end with unreachable." }
          - exp_labels: { severity: critical, instance: a, listener: agents, reason: tunnel-lost }
            exp_annotations: { summary: "Requests or connections to agents end with tunnel-lost." }
          - exp_labels: { severity: critical, instance: a, listener: secure, reason: tls-verify-failed }
            exp_annotations: { summary: "Requests or connections to secure end with tls-verify-failed." }

  - name: normal ends, errors of clients, rare failures, and a restart
    interval: 1m
    input_series:
      - { series: 'evenkeel_requests_ended_total{instance="a", listener="web", reason="finished"}', values: '0+600x15' }
      - { series: 'evenkeel_requests_ended_total{instance="a", listener="web", reason="rate-limited"}', values: '0+600x15' }
      - { series: 'evenkeel_connections_ended_total{instance="a", listener="tcp", reason="client-reset"}', values: '0+600x15' }
      - { series: 'evenkeel_connections_ended_total{instance="a", listener="udp", reason="flow-replaced"}', values: '0+600x15' }
      - { series: 'evenkeel_connections_ended_total{instance="a", listener="tcp", reason="connect-timeout"}', values: '0+5x15' }
      - { series: 'evenkeel_requests_ended_total{instance="a", listener="web", reason="no-target"}', values: '5000x4 0x10' }
    alert_rule_test:
      - { alertname: EvenkeelRequestsFail, eval_time: 10m, exp_alerts: [] }
      - { alertname: EvenkeelRequestsFail, eval_time: 15m, exp_alerts: [] }

  - name: 2 % are slow, but not 0.5 %, all just above a second, or none at all
    interval: 1m
    input_series:
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="app", target="t1", le="0.8192"}', values: '0+980x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="app", target="t1", le="1.6384"}', values: '0+980x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="app", target="t1", le="3.2768"}', values: '0+1000x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="app", target="t1", le="+Inf"}', values: '0+1000x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="rare", target="t1", le="0.8192"}', values: '0+995x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="rare", target="t1", le="1.6384"}', values: '0+995x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="rare", target="t1", le="3.2768"}', values: '0+1000x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="rare", target="t1", le="+Inf"}', values: '0+1000x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="steady", target="t1", le="0.8192"}', values: '0+0x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="steady", target="t1", le="1.6384"}', values: '0+1000x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="steady", target="t1", le="3.2768"}', values: '0+1000x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="steady", target="t1", le="+Inf"}', values: '0+1000x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="idle", target="t1", le="0.8192"}', values: '0+0x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="idle", target="t1", le="1.6384"}', values: '0+0x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="idle", target="t1", le="3.2768"}', values: '0+0x20' }
      - { series: 'evenkeel_target_latency_seconds_bucket{instance="a", pool="idle", target="t1", le="+Inf"}', values: '0+0x20' }
    alert_rule_test:
      - { alertname: EvenkeelSlowAnswers, eval_time: 10m, exp_alerts: [] }
      - alertname: EvenkeelSlowAnswers
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, pool: app }
            exp_annotations: { summary: "One response in a hundred of app takes about two seconds or more." }

  - name: 91 %, but not 90 %, a peak, a raised limit, or no clients
    interval: 1m
    input_series:
      - { series: 'evenkeel_listener_connections_open{instance="a", listener="web"}', values: '91x10' }
      - { series: 'evenkeel_listener_connections_max{instance="a", listener="web"}', values: '100x10' }
      - { series: 'evenkeel_listener_connections_open{instance="a", listener="busy"}', values: '90x10' }
      - { series: 'evenkeel_listener_connections_max{instance="a", listener="busy"}', values: '100x10' }
      - { series: 'evenkeel_listener_connections_open{instance="a", listener="peak"}', values: '100 100 100 5x7' }
      - { series: 'evenkeel_listener_connections_max{instance="a", listener="peak"}', values: '100x10' }
      - { series: 'evenkeel_listener_connections_open{instance="a", listener="raised"}', values: '95x10' }
      - { series: 'evenkeel_listener_connections_max{instance="a", listener="raised"}', values: '100 100 200x8' }
      - { series: 'evenkeel_listener_connections_open{instance="a", listener="idle"}', values: '0x10' }
      - { series: 'evenkeel_listener_connections_max{instance="a", listener="idle"}', values: '100x10' }
    alert_rule_test:
      - { alertname: EvenkeelListenerAlmostFull, eval_time: 4m, exp_alerts: [] }
      - alertname: EvenkeelListenerAlmostFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, listener: web }
            exp_annotations: { summary: "web is near its `max_connections`." }

  - name: a new error, but not old ones or a restart
    interval: 1m
    input_series:
      - { series: 'evenkeel_accept_errors_total{instance="a", listener="web"}', values: '9 9 9 0 0 0 0 1x10' }
    alert_rule_test:
      - { alertname: EvenkeelCannotAccept, eval_time: 2m, exp_alerts: [] }
      - { alertname: EvenkeelCannotAccept, eval_time: 6m, exp_alerts: [] }
      - alertname: EvenkeelCannotAccept
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, listener: web }
            exp_annotations: { summary: "web lacks descriptors or memory." }
      - { alertname: EvenkeelCannotAccept, eval_time: 15m, exp_alerts: [] }

  - name: a source or a name server fails, but not briefly, and never for agents
    interval: 1m
    input_series:
      - { series: 'evenkeel_pool_discovery_up{instance="a", pool="app"}', values: '0x10' }
      - { series: 'evenkeel_target_stale{instance="a", pool="app", target="t1"}', values: '1x10' }
      - { series: 'evenkeel_target_stale{instance="a", pool="named", target="t1"}', values: '1x10' }
      - { series: 'evenkeel_target_stale{instance="a", pool="named", target="t2"}', values: '0x10' }
      - { series: 'evenkeel_pool_discovery_up{instance="a", pool="late"}', values: '0 0 0 1x7' }
      - { series: 'evenkeel_pool_discovery_up{instance="a", pool="agents"}', values: '1x10' }
      - { series: 'evenkeel_target_stale{instance="a", pool="agents", target="t1"}', values: '0x10' }
    alert_rule_test:
      - { alertname: EvenkeelDiscoveryFails, eval_time: 9m, exp_alerts: [] }
      - alertname: EvenkeelDiscoveryFails
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, pool: app }
            exp_annotations: { summary: "The targets of app are not up to date; see `evenkeel status pools`." }
          - exp_labels: { severity: warning, instance: a, pool: named }
            exp_annotations: { summary: "The targets of named are not up to date; see `evenkeel status pools`." }

  - name: a certificate is overdue, but not one that is short-lived or renewed
    interval: 1m
    input_series:
      - { series: 'evenkeel_problems{instance="a", kind="certificate-expiring"}', values: '1x60' }
      - { series: 'evenkeel_problems{instance="short", kind="certificate-expiring"}', values: '0x60' }
      - { series: 'evenkeel_certificate_expires_days{instance="short", file="a.pem", name="a.test"}', values: '6x60' }
      - { series: 'evenkeel_problems{instance="renewed", kind="certificate-expiring"}', values: '1x30 0x29' }
    alert_rule_test:
      - { alertname: EvenkeelCertificateExpires, eval_time: 59m, exp_alerts: [] }
      - alertname: EvenkeelCertificateExpires
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, kind: certificate-expiring }
            exp_annotations: { summary: "A certificate of a was not renewed in time; see `evenkeel status certificates`." }

  - name: the last day does not count
    interval: 1m
    input_series:
      - { series: 'evenkeel_problems{instance="a", kind="certificate-expiring"}', values: '1 1 0 0 0' }
      - { series: 'evenkeel_problems{instance="a", kind="certificate-expired"}', values: '0 0 1 1 0' }
    alert_rule_test:
      - { alertname: EvenkeelCertificateExpired, eval_time: 1m, exp_alerts: [] }
      - alertname: EvenkeelCertificateExpired
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, kind: certificate-expired }
            exp_annotations: { summary: "a uses an expired certificate; see `evenkeel status`." }
      - { alertname: EvenkeelCertificateExpired, eval_time: 4m, exp_alerts: [] }

  - name: a renewal fails for hours, and becomes overdue
    interval: 1m
    input_series:
      - { series: 'evenkeel_problems{instance="a", kind="renewal-failing"}', values: '1x400 0x20' }
      - { series: 'evenkeel_problems{instance="a", kind="renewal-overdue"}', values: '0x400 1x20' }
    alert_rule_test:
      - { alertname: EvenkeelRenewalFailing, eval_time: 5h, exp_alerts: [] }
      - alertname: EvenkeelRenewalFailing
        eval_time: 6h
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, kind: renewal-failing }
            exp_annotations: { summary: "a cannot renew a certificate; see `evenkeel status certificates`." }
      - { alertname: EvenkeelCertificateMissing, eval_time: 6h, exp_alerts: [] }
      - alertname: EvenkeelCertificateMissing
        eval_time: 7h
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, kind: renewal-overdue }
            exp_annotations: { summary: "a lacks a certificate, or soon will; see `evenkeel status certificates`." }

  - name: a file stays broken, unlike one that is being replaced
    interval: 1m
    input_series:
      - { series: 'evenkeel_certificate_broken{instance="a", file="bad.pem"}', values: '1x10' }
      - { series: 'evenkeel_certificate_broken{instance="a", file="renewed.pem"}', values: '0 1 0x8' }
    alert_rule_test:
      - { alertname: EvenkeelCertificateBroken, eval_time: 9m, exp_alerts: [] }
      - alertname: EvenkeelCertificateBroken
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, file: bad.pem }
            exp_annotations: { summary: "bad.pem is broken, so its sites do not survive a restart; see `evenkeel status certificates`." }

  - name: a missing peer and unshared requests, but not briefly
    interval: 1m
    input_series:
      - { series: 'evenkeel_peers_connected{instance="a"}', values: '2 1 2 1x20' }
      - { series: 'evenkeel_peers_expected{instance="a"}', values: '2x23' }
      - { series: 'evenkeel_limit_unshared_total{instance="a"}', values: '0 0 0 0+600x20' }
    alert_rule_test:
      - { alertname: EvenkeelPeerMissing, eval_time: 12m, exp_alerts: [] }
      - alertname: EvenkeelPeerMissing
        eval_time: 13m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a does not share certificates, limits and bans with all nodes." }
      - { alertname: EvenkeelLimitsUnshared, eval_time: 12m, exp_alerts: [] }
      - alertname: EvenkeelLimitsUnshared
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "Shared rate limits at a miss requests; compare the nodes' configurations." }

  - name: either log loses lines, but not before a restart
    interval: 1m
    input_series:
      - { series: 'evenkeel_access_log_dropped_total{instance="a", listener="web"}', values: '9 9 0 0 0 5x20' }
      - { series: 'evenkeel_audit_log_dropped_total{instance="a"}', values: '9 9 0 0 0 0 1x19' }
    alert_rule_test:
      - { alertname: EvenkeelLogLinesLost, eval_time: 4m, exp_alerts: [] }
      - alertname: EvenkeelLogLinesLost
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, listener: web }
            exp_annotations: { summary: "a loses log lines; look at its disk." }
      - alertname: EvenkeelLogLinesLost
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, listener: web }
            exp_annotations: { summary: "a loses log lines; look at its disk." }
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a loses log lines; look at its disk." }
      - { alertname: EvenkeelLogLinesLost, eval_time: 20m, exp_alerts: [] }

  - name: a new panic, but not one before a restart
    interval: 1m
    input_series:
      - { series: 'evenkeel_panics_total{instance="a", listener="web"}', values: '1 1 _ 0 0 1x70' }
    alert_rule_test:
      - { alertname: EvenkeelPanic, eval_time: 4m, exp_alerts: [] }
      - alertname: EvenkeelPanic
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, listener: web }
            exp_annotations: { summary: "A bug has ended a connection of web; please report it with the log." }
      - { alertname: EvenkeelPanic, eval_time: 70m, exp_alerts: [] }
