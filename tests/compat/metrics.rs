//! Metric names, types and labels.

use evenkeel_testkit::{Client, Evenkeel, WAIT_TIMEOUT, reserve_port, skip, wait_until};

use crate::surface::Surface;
use crate::traffic::{AUTOMATIC_HTTPS, Traffic, start_router};

/// Labels whose values come from a fixed set that is always exported. Queries depend on these values, too.
const ENUMERATED_LABELS: [&str; 10] =
    ["answer", "class", "end", "le", "phase", "result", "resumed", "severity", "state", "way"];

fn scrape(proxy: &Evenkeel) -> String {
    proxy.admin.request("GET", "/metrics", "").text()
}

/// Parses the Prometheus text format. The samples of a histogram count towards their family.
fn parse(page: &str) -> Surface {
    let mut surface = Surface::default();
    let mut family = "";
    for line in page.lines() {
        if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        {
            family = name;
            surface.add(family, format!("type={kind}"));
        } else if let Some(labels) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            for (label, value) in labels.1.split("\",").filter_map(|pair| pair.split_once("=\"")) {
                surface.add(family, format!("label={label}"));
                if ENUMERATED_LABELS.contains(&label) {
                    surface.add(family, format!("{label}={}", value.split('"').next().unwrap()));
                }
            }
        }
    }
    surface
}

#[test]
fn metrics_keep_their_names_types_and_labels() {
    let [cluster, sync, peer, tunnel] = [(); 4].map(|()| reserve_port());
    // A single-node cluster that is its own agent, and whose sync peer is down.
    let tables = format!(
        "[cluster]\nnode = 'lb1'\nbind = '{cluster}'\nkey.env = 'SECRET'\n\
         [sync]\nbind = '{sync}'\npeers = ['{peer}']\nsecret.env = 'SECRET'\n\
         [listener.tunnel]\nbind = '{tunnel}'\nprotocol = 'tunnel'\n\
         [listener.shop]\nprotocol = 'http'\npool = 'app'\nagent.connect = 'http://{tunnel}'\n\
         [listener.jwt]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'agents'\n\
         jwt = {{ jwks = '{{files}}/jwks.json', issuer = 'test', audience = 'test' }}\n\
         [listener.sites]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n\
         [site.localhost]\nlistener = 'sites'\npool = 'app'\n\
         [cache.disk]\nfolder = '{{files}}/cache'\nsize = '4MiB'\n\
         [pool.agents]\ndiscover.agents = '*'\n\
         [pool.file]\ndiscover.file = '{{files}}/targets.toml'\n{AUTOMATIC_HTTPS}"
    );
    let traffic = Traffic::run("json", &tables);
    // The hedging delay is exported after 100 responses.
    let mut client = Client::connect(traffic.proxy.web());
    (0..120).for_each(|_| assert_eq!(client.get("/").status, 200));
    let mut visitor = Client::connect(traffic.proxy.listener_addr("sites"));
    visitor.send("GET / HTTP/1.1\r\nhost: localhost\r\n\r\n");
    assert_eq!(visitor.response("GET").status, 200);
    wait_until("the state of the site", WAIT_TIMEOUT, || {
        scrape(&traffic.proxy).contains("site=\"localhost\",state=\"working\"")
    });
    wait_until("the cache on disk", WAIT_TIMEOUT, || {
        scrape(&traffic.proxy).contains("\nevenkeel_cache_disk_bytes")
    });
    for family in [
        "pool_hedge_after_seconds",
        "agents",
        "target_transitions_total",
        "sync_peer_up",
        "automatic_certificate_expires_seconds",
        "certificate_orders_total",
    ] {
        let sample = format!("\nevenkeel_{family}{{");
        wait_until(&sample, WAIT_TIMEOUT, || scrape(&traffic.proxy).contains(&sample));
    }
    parse(&scrape(&traffic.proxy)).assert_compatible("metrics.txt");
}

/// VRRP needs a network interface of its own. The names and types are checked above even if this is skipped.
#[test]
fn vrrp_metrics_keep_their_labels() {
    let Some(proxy) = start_router() else { skip!("cannot create a network namespace") };
    let mut surface = parse(&scrape(&proxy));
    surface.retain(|name, _| name.starts_with("evenkeel_vrrp_"));
    surface.assert_compatible("metrics-vrrp.txt");
}
