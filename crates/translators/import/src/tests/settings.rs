//! Settings that a comparison cannot observe: addresses, weights, probes, timeouts and limits.

use evenkeel_config::{EmptySource, load, to_toml};

use super::{checked, translate};
use crate::Dialect;

pub(crate) const HAPROXY: &str = "global
    daemon
    nbthread 2
defaults
    mode http
    timeout connect 5000
    timeout server 1m
frontend web
    bind *:80,[::1]:81
    maxconn 900
    acl unused path /x
    stick-table type ip size 1k store http_req_rate(10s)
    http-request track-sc0 src
    http-request deny if { sc_http_req_rate(0) gt 25 }
    default_backend app
backend app
    balance leastconn
    retries 1
    cookie SERVER insert indirect
    option httpchk GET /healthz
    http-check expect status 204
    default-server check inter 3s fall 5
    server a 10.0.0.1:8080 weight 3 maxconn 50 cookie a
    server b b.internal:8080 backup
    server c /run/c.sock backup
";

pub(crate) const NGINX: &str = "limit_req_zone $http_x_key zone=keys:1m rate=30r/m;
upstream app {
    ip_hash;
    server 10.0.0.1 weight=2 max_conns=7 max_fails=4 fail_timeout=20;
    server [2001:db8::1]:81 down;
}
server {
    listen 8080 backlog=99;
    listen [::]:8080;
    sendfile on;
    keepalive_timeout 1m30s;
    location / {
        limit_req zone=keys burst=4;
        client_max_body_size 2m;
        proxy_connect_timeout 500ms;
        proxy_read_timeout 7d;
        proxy_next_upstream error http_503;
        proxy_pass http://app/v1/;
    }
}
";

pub(crate) const PEN: &str = "pen -dW -b10 -x 99 -T 60 -e sorry 10.0.0.5:80 a:81:5:9:2
server 1 address 2001:db8::1 port 82 weight 1
stubborn
no stubborn
idle_timeout 120
timeout
transparent
tcp_fastclose both
";

#[track_caller]
fn assert_means(dialect: Dialect, original: &str, ours: &str) {
    assert_eq!(
        to_toml(&checked(dialect, original).1),
        to_toml(&load(ours, "wanted", &EmptySource).unwrap())
    );
}

#[test]
fn haproxy_closes_the_sessions_of_a_server_that_is_down() {
    let original = "listen db\nbind :6379\nmode tcp\n\
                    server a 10.0.0.1:6379 check on-marked-down shutdown-sessions \
                    on-marked-up shutdown-backup-sessions\n";
    let (_, config) = checked(Dialect::Haproxy, original);
    assert!(config.pools[0].health.as_ref().unwrap().close_on_down);
    assert!(config.pools[0].health.as_ref().unwrap().close_on_failback);
}

#[test]
fn the_settings_of_haproxy_keep_their_values() {
    let ours = "workers.count = 2
        [listener.web]
        bind = ['0.0.0.0:80', '[::1]:81']
        protocol = 'http'
        max_connections = 900
        queue_timeout = '1d'
        http.path = 'as-received'
        http.max_target_bytes = '15KiB'
        timeouts = { header = '1d', body = '1d', write = '1d', response = '60s' }
        [[listener.web.route]]
        pool = 'app'
        rate_limit = { rate = '150/m', burst = 25 }
        headers.request.set.x-forwarded-host = '{header:x-forwarded-host}'
        headers.request.set.x-forwarded-proto = '{header:x-forwarded-proto}'
        headers.request.set.x-forwarded-port = '{header:x-forwarded-port}'
        headers.request.set.x-forwarded-prefix = '{header:x-forwarded-prefix}'
        headers.request.set.x-forwarded-scheme = '{header:x-forwarded-scheme}'
        headers.request.set.x-forwarded-ssl = '{header:x-forwarded-ssl}'
        headers.request.remove = ['forwarded']
        [pool.app]
        algorithm = 'least-connections'
        connect_timeout = '5s'
        limits.queue_timeout = '5s'
        retry.attempts = 1
        passive.http_5xx_percent = 0
        affinity = { by = 'cookie', cookie = 'SERVER', wait = true }
        limits.pending = 50_000
        health = { check = 'http', path = '/healthz', expect.status = '204', interval = '3s', timeout = '3s', fall = 5 }
        targets = [
            { address = '10.0.0.1:8080', weight = 3, max_connections = 50 },
            { address = 'b.internal:8080', priority = 1 },
            { address = 'unix:/run/c.sock', priority = 2 },
        ]";
    assert_means(Dialect::Haproxy, HAPROXY, ours);
}

#[test]
fn the_settings_of_nginx_keep_their_values() {
    let ours = "[listener.http-8080]
        bind = ['0.0.0.0:8080', '[::]:8080']
        protocol = 'http'
        backlog = 99
        idle_timeout = '1d'
        http.path = 'as-received'
        http.max_body_bytes = '1MiB'
        http.max_head_bytes = '32KiB'
        http.max_headers = 256
        timeouts = { header = '1m', body = '1m', write = '1m', keep_alive = '90s', response = '1d' }
        [[listener.http-8080.route]]
        pool = 'app'
        rate_limit = { key = 'header:x-key', rate = '30/m', burst = 1, max_delay = '8s' }
        max_body_bytes = '2MiB'
        buffer = true
        headers.request.set.x-forwarded-host = '{header:x-forwarded-host}'
        headers.request.set.x-forwarded-proto = '{header:x-forwarded-proto}'
        headers.request.set.x-forwarded-port = '{header:x-forwarded-port}'
        headers.request.set.x-forwarded-prefix = '{header:x-forwarded-prefix}'
        headers.request.set.x-forwarded-scheme = '{header:x-forwarded-scheme}'
        headers.request.set.x-forwarded-ssl = '{header:x-forwarded-ssl}'
        headers.request.remove = ['forwarded']
        headers.response.replace = [{ name = 'location', match = '^http://app/v1/', to = '{scheme}://{header:host}/' }]
        rewrite = { add_prefix = '/v1', host = 'app' }
        [pool.app]
        algorithm = 'ip-hash'
        connect_timeout = '500ms'
        retry.on = ['connect', 'stale']
        passive = { connect_errors = 4, eject_for = '20s', max_eject_for = '20s' }
        targets = [{ address = '10.0.0.1:80', weight = 2, max_connections = 7 }, { address = '[2001:db8::1]:81', weight = 0 }]";
    assert_means(Dialect::Nginx, NGINX, ours);
}

#[test]
fn timeouts_that_differ_become_those_of_routes() {
    let nginx = "server { listen 80; proxy_read_timeout 5s; proxy_next_upstream timeout;
        location / { proxy_pass http://10.0.0.1; }
        location /events/ { proxy_read_timeout 1h; proxy_pass http://10.0.0.1; } }";
    let haproxy = "defaults\n mode http\n timeout server 5s
frontend web\n bind :80\n use_backend events if { path_beg /events/ }\n default_backend app
backend app\n server a 10.0.0.1:80
backend events\n timeout server 1h\n server a 10.0.0.1:80\n";
    for (dialect, original) in [(Dialect::Nginx, nginx), (Dialect::Haproxy, haproxy)] {
        let config = checked(dialect, original).1;
        let routes = config.listeners[0].routes().iter();
        let timeouts = routes.filter_map(|route| route.policies.timeouts.response);
        let mut seconds: Vec<_> = timeouts.map(|timeout| timeout.as_secs()).collect();
        seconds.dedup();
        assert_eq!(seconds, [3_600, 5], "{}", to_toml(&config));
    }
    assert!(to_toml(&checked(Dialect::Nginx, nginx).1).contains(r#"["connect", "timeout"]"#));
}

#[test]
fn the_settings_of_pen_keep_their_values() {
    let ours = "[listener.pen-80]
        bind = '10.0.0.5:80'
        protocol = 'tcp'
        pool = 'pen-80'
        max_connections = 99
        idle_timeout = '2m'
        [pool.pen-80]
        algorithm = 'least-connections'
        connect_timeout = '3s'
        source = 'client'
        emergency = 'sorry:80'
        affinity = { table_size = 2048, ttl = '1m' }
        passive = { connect_errors = 1, http_5xx_percent = 0, eject_for = '10s', max_eject_for = '10s', max_ejected_percent = 100 }
        targets = [{ address = 'a:81', weight = 2, max_connections = 9 }, '[2001:db8::1]:82']";
    assert_means(Dialect::Pen, PEN, ours);
}

#[test]
fn a_tiny_affinity_table_is_raised_to_the_minimum() {
    let haproxy =
        "listen web\nbind :80\nstick-table type ip size 10\nstick on src\nserver a a:80\n";
    let smallest = format!("table_size = {}", evenkeel_config::limits::MIN_AFFINITY_CLIENTS);
    for (dialect, original) in [(Dialect::Haproxy, haproxy), (Dialect::Pen, "pen -c 10 80 a")] {
        let ours = to_toml(&checked(dialect, original).1);
        assert!(ours.contains(&smallest), "{ours}");
    }
}

pub(super) const CADDY: &str = "{
    grace_period 5s
}
(limit) {
    request_body {
        max_size {args[0]}
    }
}
a.localhost, b.localhost {
    import limit 1.5MB
    encode gzip
    @old `path('/old') && !method('POST')`
    reverse_proxy 10.0.0.1:81-82 {
        lb_policy least_conn
        health_uri /up
        health_interval 2s
        header_up X-Client {http.request.remote.host}
        transport http {
            dial_timeout 500ms
        }
    }
}
";

#[test]
fn the_settings_of_caddy_keep_their_values() {
    let ours = "grace = '5s'
        [listener.https]
        bind = ':443'
        protocol = 'http'
        tls.automatic = true
        http3 = true
        http = { max_head_bytes = '1MiB', max_target_bytes = '64KiB', max_headers = 256 }
        timeouts = { header = '1m', body = '1d', write = '1d', response = '1d' }
        idle_timeout = '1d'
        [site.'a.localhost']
        aliases = 'b.localhost'
        pool = '10-0-0-1-81'
        max_body_bytes = 1_500_000
        compress.algorithms = 'gzip'
        headers.request.set.x-client = '{client_ip}'
        [pool.10-0-0-1-81]
        algorithm = 'least-connections'
        connect_timeout = '500ms'
        health = { check = 'http', path = '/up', interval = '2s', timeout = '5s', rise = 1, fall = 1, expect.status = '200-299' }
        targets = ['10.0.0.1:81', '10.0.0.1:82']";
    assert_means(Dialect::Caddy, CADDY, ours);
}

#[test]
fn thousands_of_names_become_sites() {
    let server = |number| {
        let names: String = (0..21).map(|alias| format!(" a{alias}.s{number}.test")).collect();
        format!("server {{ listen 80; server_name{names}; return 204; }}\n")
    };
    let toml =
        translate(Dialect::Nginx, &String::from_iter((0..100).map(server))).unwrap().brief_toml;

    // The first server is the default one, which needs no site.
    assert_eq!(toml.matches("\n[site.").count(), 99);
}
