//! `docs/reference/metrics.md`: every metric family, as a running balancer exports it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::io::{Read, Write};
use std::process::Command;
use std::time::Instant;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, Stream, TempDir, TestCa, TlsClient, WAIT_TIMEOUT, get,
    reserve_port, skip,
};
use evenkeel_tests::common::manual::{
    GeneratedPage, JWKS, find_files, repository_path, retry, table_row,
};
use evenkeel_tests::common::process::launch;

const PAGE: GeneratedPage = GeneratedPage {
    file: "metrics.md",
    title: "Prometheus metrics reference",
    source: "/metrics of a running balancer",
};

const INTRODUCTION: &str = "\
The [admin API](api.md) serves these metrics at `/metrics`, in the Prometheus text format.
[Monitoring](../operations/monitoring.md) explains scraping and alerts.

Some series appear only once their feature is configured or their first event has occurred. A
histogram has the usual `_bucket`, `_sum` and `_count` series. The values of the `reason` label are
listed under [reasons](reasons.md).
";

/// The sections of the page, with the first words of their families' names after `evenkeel_`. The
/// last one takes all other families.
const SECTIONS: [(&str, &str); 7] = [
    (
        "Listeners and routes",
        "accept access cache compression connections ends listener mirror mirrored panics rate \
         requests route script",
    ),
    ("Pools and targets", "pool target"),
    ("TLS and tokens", "certificate tls token"),
    ("Agents and tunnels", "agent agents tunnel tunnels"),
    ("Cluster", "cluster gossip grants link moves node replay resume resumes"),
    ("High availability", "sync vrrp peers limit bans"),
    ("Process", ""),
];

/// Labels whose values are all exported from the start, so that the page can list them.
const ENUMERATED_LABELS: [&str; 5] = ["answer", "class", "resumed", "state", "way"];

/// VRRP needs a network namespace, which not every machine allows. So that the page can be
/// generated anywhere, these families get their labels from here, and a second test verifies them.
const VRRP_PREFIX: &str = "evenkeel_vrrp_";

fn vrrp_labels(family: &str) -> &'static [&'static str] {
    if family == "evenkeel_vrrp_dropped_total" { &["cause", "router"] } else { &["router"] }
}

/// This family has no labels, and gets its first sample only when a node fails in mid-stream.
const RESUME_HISTOGRAM: &str = "evenkeel_resume_gap_seconds";

/// Uses every feature that has metrics, except VRRP: a single-node cluster that is its own agent.
const CONFIG: &str = "
state_dir = '{dir}'
[workers]
count = 1
[admin]
bind = 'unix:{dir}/admin.sock'
[cache]
disk = { folder = '{dir}/cache', size = '4MiB' }
[cluster]
node = 'lb1'
bind = '{cluster}'
key.env = 'SECRET'
[sync]
bind = '{sync}'
peers = ['{closed}']
secret.env = 'SECRET'

[listener.web]
bind = '127.0.0.1:0'
protocol = 'http'
bandwidth.download = '1Gbit'
route = [{ name = 'all', when = { path = '/**' }, pool = 'app', cache = true, scripts = 'own' }]
[listener.https]
bind = '127.0.0.1:0'
protocol = 'http'
pool = 'agents'
tls.automatic.names = 'automatic.test'
tls.certificates = [{ cert = '{files}/server.pem', key = '{files}/server.key' }]
jwt = { jwks = '{files}/jwks.json', issuer = 'test', audience = 'test' }
[listener.tunnel]
bind = '{tunnel}'
protocol = 'tunnel'
[listener.shop]
protocol = 'http'
pool = 'file'
agent.connect = 'http://{tunnel}'

[script.own]
file = '{files}/own.lua'

[pool.app]
targets = ['{origin}']
affinity = true
retry.hedge = true
limits.connections = 100
[pool.agents]
discover.agents = '*'
[pool.file]
discover.file = '{files}/targets.toml'
[pool.down]
targets = ['{closed}']
health = { check = 'tcp', interval = '50ms', timeout = '50ms' }
";

#[derive(Default)]
struct Family {
    kind: String,
    help: String,
    has_samples: bool,
    /// Each label, with its values if it is one of [`ENUMERATED_LABELS`].
    labels: BTreeMap<String, BTreeSet<String>>,
}

impl Family {
    fn add_sample(&mut self, line: &str) {
        self.has_samples = true;
        let labels = line.split_once('{').and_then(|(_, rest)| rest.rsplit_once("\"}"));
        let pairs = labels.unwrap_or_default().0.split("\",");
        for (label, value) in pairs.filter_map(|pair| pair.split_once("=\"")) {
            let values = self.labels.entry(label.to_owned()).or_default();
            values.extend(ENUMERATED_LABELS.contains(&label).then(|| value.to_owned()));
        }
        self.labels.remove("le");
    }

    fn labels_text(&self) -> String {
        let labels = self.labels.iter().map(|(label, values)| {
            let values: Vec<&str> = values.iter().map(String::as_str).collect();
            if values.is_empty() {
                format!("`{label}`")
            } else {
                format!("`{label}` ({})", values.join(", "))
            }
        });
        labels.collect::<Vec<_>>().join(", ")
    }
}

fn scrape(proxy: &Evenkeel) -> BTreeMap<String, Family> {
    let page = format!("\n{}", proxy.admin.request("GET", "/metrics", "").text());
    let mut families = BTreeMap::new();
    for block in page.split("\n# HELP ").skip(1) {
        let mut lines = block.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let kind = lines.next().unwrap().strip_prefix(&format!("# TYPE {name} ")).unwrap();
        let mut family = Family { kind: kind.into(), help: help.into(), ..Family::default() };
        lines.for_each(|line| family.add_sample(line));
        families.insert(name.to_owned(), family);
    }
    families
}

/// The names of the families in the exporter's sources, where each is a string literal.
fn families_in_sources() -> BTreeSet<String> {
    let is_family = |text: &&str| {
        (text.starts_with("evenkeel_") || text.starts_with("process_")) && !text.contains(' ')
    };
    let mut names = BTreeSet::new();
    for file in find_files(&repository_path("crates/control/admin/src/metrics"), "rs") {
        let source = fs::read_to_string(file).unwrap();
        names.extend(source.split('"').filter(is_family).map(str::to_owned));
    }
    names
}

/// Runs a balancer with traffic, and returns its families once each of `expected` has a sample.
fn exported_families(expected: &BTreeSet<String>) -> BTreeMap<String, Family> {
    let origin = Origin::start("a");
    let authority = TestCa::new("test");
    let files = TempDir::new();
    authority.issue(&["lb.example"]).write_separately(files.path(), "server");
    files.write("targets.toml", &format!("targets = ['{origin}']"));
    files.write("jwks.json", JWKS);
    files.write("own.lua", "function envoy_on_request() end");
    let [cluster, sync, tunnel, closed] = [(); 4].map(|()| reserve_port());
    let config = CONFIG
        .replace("{files}", files.path().to_str().unwrap())
        .replace("{origin}", &origin.to_string())
        .replace("{cluster}", &cluster.to_string())
        .replace("{sync}", &sync.to_string())
        .replace("{tunnel}", &tunnel.to_string())
        .replace("{closed}", &closed.to_string());
    let proxy = launch(config).env("SECRET", &"0123456789abcdef".repeat(2)).start();

    // A TLS handshake, and a request that is rejected because it has no token.
    let mut stream = Stream::connect(&proxy.listener_addr("https").into(), WAIT_TIMEOUT).unwrap();
    stream.set_deadline(Some(Instant::now() + WAIT_TIMEOUT));
    let mut tls = TlsClient::trusting(&authority).connect(stream, "lb.example").unwrap();
    tls.write_all(get("/").as_bytes()).unwrap();
    tls.read_exact(&mut [0; 12]).unwrap();
    drop(tls);

    retry(|| {
        // The hedging delay is exported only after 100 responses.
        let mut client = Client::connect(proxy.web());
        (0..40).for_each(|_| assert_eq!(client.get("/").status, 200));
        let families = scrape(&proxy);
        let is_complete = |name: &&String| {
            let family = families.get(*name);
            let may_be_empty = name.starts_with(VRRP_PREFIX) || *name == RESUME_HISTOGRAM;
            family.is_some_and(|family| family.has_samples || may_be_empty)
        };
        let missing: Vec<_> = expected.iter().filter(|name| !is_complete(name)).collect();
        if missing.is_empty() {
            Ok(families)
        } else {
            Err(format!("no samples of {missing:?}: extend this test's configuration or traffic"))
        }
    })
}

fn section_of(family: &str) -> &'static str {
    let word = family.trim_start_matches("evenkeel_").split('_').next().unwrap();
    let section = SECTIONS.iter().find(|(_, words)| words.split(' ').any(|known| known == word));
    section.or(SECTIONS.last()).unwrap().0
}

#[test]
fn the_reference_has_every_metric() {
    let expected = families_in_sources();
    let mut families = exported_families(&expected);
    let unexpected: Vec<_> = families.keys().filter(|name| !expected.contains(*name)).collect();
    assert!(unexpected.is_empty(), "the search of the sources misses {unexpected:?}");
    for (name, family) in families.iter_mut().filter(|(name, _)| name.starts_with(VRRP_PREFIX)) {
        let labels = vrrp_labels(name).iter().map(|label| ((*label).to_owned(), BTreeSet::new()));
        family.labels.extend(labels);
    }

    // A site exports only its present state, which depends on the moment of the scrape.
    let states = families.get_mut("evenkeel_site_state").unwrap().labels.get_mut("state").unwrap();
    states.extend(["degraded", "down", "unknown", "working"].map(str::to_owned));

    let mut page = INTRODUCTION.to_owned();
    for (title, _) in SECTIONS {
        write!(page, "\n## {title}\n\n| Metric | Type | Labels | Description |\n").unwrap();
        page += "|---|---|---|---|\n";
        for (name, family) in families.iter().filter(|(name, _)| section_of(name) == title) {
            let name = format!("`{name}`");
            page += &table_row(&[&name, &family.kind, &family.labels_text(), &family.help]);
        }
    }
    PAGE.assert_current(&page);
}

#[test]
fn vrrp_metrics_have_the_documented_label() {
    let setup = "PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && \
                 ip link add v0 type veth peer name v1 && ip address add 192.0.2.1/24 dev v0 && \
                 ip link set v0 up && ip link set v1 up && exec \"$@\"";
    let wrapper = ["unshare", "--map-root-user", "--net", "sh", "-c", setup, "sh"];
    let probe = Command::new(wrapper[0]).args(&wrapper[1..]).arg("true").output();
    if !probe.is_ok_and(|output| output.status.success()) {
        skip!("cannot create a network namespace");
    }
    let router = "[vrrp.web]\ninterface = 'v0'\nrouter_id = 51\naddresses = '192.0.2.10/24'";
    let proxy = launch(Config::http().target("192.0.2.2:80").append(router)).wrap(&wrapper).start();
    retry(|| {
        let families = scrape(&proxy);
        let mut vrrp = families.iter().filter(|(name, _)| name.starts_with(VRRP_PREFIX)).peekable();
        vrrp.peek().ok_or("there are no VRRP metrics")?;
        match vrrp.find(|(name, family)| !family.labels.keys().eq(vrrp_labels(name))) {
            None => Ok(()),
            Some((name, family)) => Err(format!("{name} has the labels {}", family.labels_text())),
        }
    });
}
