//! What is measured, as read from `rows.toml`.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// One kind of work, the same for every peer, and how it is measured.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Benchmark {
    /// Its name on the command line.
    pub(crate) name: String,
    /// The name of the workload on the page.
    pub(crate) title: String,
    /// What the first figure of a run is, with its unit.
    #[serde(default = "cpu_per_request")]
    pub(crate) measures: String,
    /// What a reader must know to interpret the results; printed before them.
    pub(crate) about: String,
    #[serde(default)]
    pub(crate) run: RunKind,
    /// `--write` measures it unless rows are named.
    #[serde(default)]
    pub(crate) published: bool,
    /// Replaces `--runs`, for a row whose runs are many and long.
    pub(crate) runs: Option<u32>,
    /// Usually one; several to show how a result scales.
    #[serde(default = "one")]
    pub(crate) variants: Vec<Workload>,
    /// The required results; usually to be as good as the best peer.
    #[serde(default = "even")]
    pub(crate) aims: Vec<Goal>,
}

/// How one run of one peer is made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RunKind {
    #[default]
    ClosedLoop,
    /// What `--paired` makes of a closed loop.
    #[serde(skip)]
    PairedLoop,
    Workers,
    Latency,
    Streams,
    Neighbours,
    Idle,
    Start,
    Sites,
    Packets,
    Reload,
    AddSite,
    Bulk,
    Datagrams,
    Paced,
    Flows,
    Mixed,
    Viewers,
    Agents,
    Distant,
    Paired,
    Balancing,
    Bandwidth,
}

/// A goal of the row, evaluated on the medians of Evenkeel.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Goal {
    /// This figure is at most this many times the best peer's, in every variant.
    OfBestPeer(usize, f64),
    /// The first figure is at most this many times that of nginx, in every variant.
    OfNginx(f64),
    /// The first figure of the last variant is at most this many times that of the first.
    Growth(f64),
    /// This figure of one variant exceeds that of another by at most so much.
    Excess { figure: usize, variants: [usize; 2], most: f64 },
    /// This figure is below this value, in every variant.
    Below(usize, f64),
}

/// How the proxy and everything around it are set up. The templates of the configurations see all
/// of it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Workload {
    /// The variant's name in the table, if there are several.
    pub(crate) label: String,
    /// The proxy relays bytes without parsing them.
    pub(crate) tcp: bool,
    /// The proxy relays datagrams.
    pub(crate) udp: bool,
    /// Datagrams get no replies.
    pub(crate) one_way: bool,
    /// How many flows to begin, if their memory is measured.
    pub(crate) flows: u32,
    /// Only in the rows about agents: whether the proxy reaches the origin through one.
    pub(crate) tunnel: Option<bool>,
    /// Its tunnel has TLS.
    pub(crate) tunnel_tls: bool,
    /// Requests through the agent can continue in another tunnel.
    pub(crate) resume_requests: bool,
    /// The limit for all downloads together, in Mbit/s; 0 for none.
    pub(crate) bandwidth_mbit: u32,
    /// How many further agents connect, if their memory is measured.
    pub(crate) agents: u32,
    /// The round-trip time of an emulated line between agent and proxy; 0 for no such line.
    pub(crate) round_trip_ms: u64,
    /// How many other downloads on that line have a client that reads nothing.
    pub(crate) paused: u32,
    /// It is a node of a cluster, whose streams can be resumed.
    pub(crate) cluster: bool,
    /// It has a `[sync]` peer, whose CPU time is added to its own.
    pub(crate) sync: bool,
    /// Clients speak TLS.
    pub(crate) tls: bool,
    /// The certificate has an RSA-2048 key instead of a P-256 one.
    pub(crate) rsa: bool,
    /// The certificate is an automatic one; only Evenkeel takes part.
    pub(crate) automatic: Option<bool>,
    /// The number of host names with a certificate each; only Evenkeel and Caddy take part.
    pub(crate) sites: usize,
    /// The number of plain HTTP sites, each with its own pool. Every reload adds one. Only Evenkeel
    /// takes part.
    pub(crate) plain_sites: usize,
    /// Requests and responses have the headers of a browser and a web application.
    pub(crate) browser: bool,
    /// The proxy uses HTTP/2 to the origin, which nginx cannot.
    pub(crate) http2_targets: bool,
    /// Requests are unary gRPC calls. Needs the origin `batching`.
    pub(crate) grpc: bool,
    /// The body is JSON, and the proxy applies gzip at this `compress.level`.
    pub(crate) compress: Option<String>,
    /// The name of a scenario in `tests/testkit/src/queueing`.
    pub(crate) scenario: Option<String>,
    /// Evenkeel uses the algorithm `auto` instead of round robin.
    pub(crate) auto: bool,
    /// Clients resume their TLS sessions.
    pub(crate) resumes: bool,
    /// Only in the row that compares the two: whether packets are forwarded by direct server
    /// return, or relayed.
    pub(crate) dsr: Option<bool>,
    /// Clients use HTTP/2.
    pub(crate) http2: bool,
    /// Only in the rows about HTTP/3, which include Caddy and Traefik: whether clients use it.
    pub(crate) http3: Option<bool>,
    /// The number of concurrent requests on an HTTP/2 or HTTP/3 connection.
    pub(crate) streams: u32,
    /// One log line per request.
    pub(crate) access_log: bool,
    /// The format of Evenkeel's access log.
    pub(crate) log_format: String,
    /// The proxy itself serves the body, from a file.
    pub(crate) files: bool,
    /// With `files`: clients request so many files of different sizes instead.
    pub(crate) site_files: usize,
    /// The origin lets its responses be stored, and the proxy has a cache of this size.
    pub(crate) cache_mib: u32,
    /// The cache of `cache_mib` keeps its responses only in files. HAProxy has no such cache.
    pub(crate) cache_on_disk: bool,
    /// No URL is requested twice; only Evenkeel takes part.
    pub(crate) distinct_urls: bool,
    /// Targets are probed.
    pub(crate) probes: bool,
    /// The size of a response body in bytes.
    pub(crate) body: usize,
    /// Bytes in the body of a request; 0 for GET.
    pub(crate) upload: usize,
    /// Concurrent clients.
    pub(crate) connections: u32,
    /// Requests per second, instead of the proxy's peak, or in the latency row a share of that.
    pub(crate) rate: Option<u64>,
    /// In the latency rows: load generator and origin have real-time priority.
    pub(crate) priority: bool,
    /// Clients with a schedule connect before it starts.
    pub(crate) preconnect: bool,
    /// In the neighbours row: this workload runs beside the small requests.
    pub(crate) neighbour: bool,
    /// Set by each run of that row.
    pub(crate) second_listener: Option<SecondListener>,
    /// A new client connection for every request.
    pub(crate) close: bool,
    /// Worker threads or processes of the proxy.
    pub(crate) workers: usize,
    /// Addresses in the pool, all of them the same origin.
    pub(crate) targets: usize,
    /// Path prefixes that are routed to the pool; 0 for no routing.
    pub(crate) routes: usize,
    /// The `routes` are regular expressions without a literal segment. HAProxy takes no part.
    pub(crate) regex: bool,
    /// The proxy first asks the origin whether a request is allowed. HAProxy takes no part.
    pub(crate) forward_auth: bool,
    /// Keys that each of these routes has, in Evenkeel's configuration syntax; other proxies take
    /// no part then, unless there is a `common_policy`.
    pub(crate) policy: Option<String>,
    /// The name of the same policy in the templates of nginx and HAProxy. Each proxy is then paired
    /// with itself, and the first figure is the time that is added.
    pub(crate) common_policy: Option<String>,
    /// Further keys of Evenkeel's listener, and of its pool.
    pub(crate) listener_keys: String,
    pub(crate) pool_keys: String,
    /// This many clients take turns, distinguished by the header `x-client`; 0 for no such header.
    pub(crate) clients: usize,
    /// The admin API is on, and so many dashboards are open; only Evenkeel takes part.
    pub(crate) viewers: Option<usize>,
    /// The configuration is reloaded during the run.
    pub(crate) reloads: bool,
    /// How many connections the proxy must be able to hold.
    pub(crate) max_connections: usize,
    /// Proxy and load use the same two cores if there are no others.
    pub(crate) shared_cores: bool,
    pub(crate) origin: OriginKind,
    /// How long a counting origin delays every response.
    pub(crate) delay_ms: u64,
    /// The configuration is the one for the stress test.
    pub(crate) stress: bool,
    pub(crate) limits: Option<Limits>,
}

/// Which program the origin is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OriginKind {
    /// Responds from memory, or from the page cache; does not read bodies.
    Nginx,
    /// Built in: reads and counts every body, and can delay its responses.
    Counting,
    /// Built in: speaks HTTP/2, and writes many responses at once.
    Batching,
    /// php-fpm, with a script that prints the body.
    Php,
    /// `iperf3 -s`.
    Iperf,
    /// Our own: counts datagrams, and returns them unless they go one way.
    Echo,
}

/// A listener for plain HTTP/1.1 with a target of its own, on the same worker as the first.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SecondListener {
    pub(crate) listen: SocketAddr,
    pub(crate) target: SocketAddr,
}

/// The limits of the proxy.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Limits {
    /// Concurrent client connections.
    pub(crate) connections: u32,
    /// Concurrent requests at the targets.
    pub(crate) at_once: u32,
    /// Requests that wait for one of those slots.
    pub(crate) pending: u32,
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            label: String::new(),
            tcp: false,
            udp: false,
            one_way: false,
            flows: 0,
            tunnel: None,
            tunnel_tls: false,
            resume_requests: true,
            bandwidth_mbit: 0,
            agents: 0,
            round_trip_ms: 0,
            paused: 0,
            cluster: false,
            sync: false,
            tls: false,
            rsa: false,
            automatic: None,
            sites: 0,
            plain_sites: 0,
            browser: false,
            http2_targets: false,
            grpc: false,
            compress: None,
            scenario: None,
            auto: false,
            resumes: false,
            dsr: None,
            http2: false,
            http3: None,
            streams: 1,
            access_log: false,
            log_format: "text".to_owned(),
            files: false,
            site_files: 0,
            cache_mib: 0,
            cache_on_disk: false,
            distinct_urls: false,
            probes: true,
            body: 128,
            upload: 0,
            connections: 64,
            rate: None,
            priority: true,
            preconnect: true,
            neighbour: false,
            second_listener: None,
            close: false,
            workers: 1,
            targets: 1,
            routes: 0,
            regex: false,
            forward_auth: false,
            policy: None,
            common_policy: None,
            listener_keys: String::new(),
            pool_keys: String::new(),
            clients: 0,
            viewers: None,
            reloads: false,
            max_connections: 4000,
            shared_cores: false,
            origin: OriginKind::Nginx,
            delay_ms: 0,
            stress: false,
            limits: None,
        }
    }
}

impl Workload {
    /// The further header lines of every request.
    pub(crate) fn headers(&self) -> impl Iterator<Item = &'static str> {
        let of_browser = if self.browser { include_str!("../browser-headers.txt") } else { "" };
        of_browser.lines().chain(self.compress.as_ref().map(|_| "Accept-Encoding: gzip"))
    }

    pub(crate) fn uses_http3(&self) -> bool {
        self.http3 == Some(true)
    }

    /// The proxy's URL for load generators.
    pub(crate) fn url(&self, proxy: SocketAddr) -> String {
        format!("{}://{proxy}/", if self.tls { "https" } else { "http" })
    }
}

fn cpu_per_request() -> String {
    "CPU µs per request".to_owned()
}

fn one() -> Vec<Workload> {
    vec![Workload::default()]
}

fn even() -> Vec<Goal> {
    vec![Goal::OfBestPeer(0, 1.0)]
}

/// All rows, in the order in which they run by default.
pub(crate) fn all() -> Result<Vec<Benchmark>> {
    #[derive(Deserialize)]
    struct Rows {
        row: Vec<Benchmark>,
    }
    let rows: Rows = toml::from_str(include_str!("../rows.toml")).context("rows.toml")?;
    Ok(rows.row)
}

/// The rows' names for the command line, which needs them to be `'static`.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    all().into_iter().flatten().map(|row| &*row.name.leak())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_unique_names_and_valid_goals() {
        let rows = all().unwrap();
        let names: std::collections::BTreeSet<&str> = rows.iter().map(|row| &*row.name).collect();
        assert_eq!(names.len(), rows.len());
        for row in rows {
            let grows =
                row.aims.iter().any(|aim| matches!(aim, Goal::Growth(_) | Goal::Excess { .. }));
            assert!(!row.variants.is_empty() && (!grows || row.variants.len() > 1), "{row:?}");
            // No kind of aim compares differences, which may be 0, with those of peers.
            let has_no_aim = row.aims.is_empty();
            assert!(
                row.variants.iter().all(|work| work.common_policy.is_some() == has_no_aim),
                "{row:?}"
            );
            assert!(
                row.name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
            );
            assert!(row.about.ends_with('.'), "{}", row.name);
            let measures_cpu =
                matches!(row.run, RunKind::ClosedLoop | RunKind::Workers | RunKind::Viewers)
                    || (row.run == RunKind::Streams && row.variants[0].rate.is_none());
            assert_eq!(row.measures == cpu_per_request(), measures_cpu, "{}", row.name);
            for work in &row.variants {
                let cells = [&*row.title, &*row.measures, &*work.label].concat();
                assert!(!cells.contains(['|', '\n']), "{}", row.name);
                assert_eq!(work.label.is_empty(), row.variants.len() == 1, "{}", row.name);
                assert!(
                    work.connections > 0 && work.workers > 0 && work.targets > 0,
                    "{}",
                    row.name
                );
                assert!(
                    !(work.tcp && work.access_log),
                    "no peer template logs relayed connections"
                );
            }
            for aim in &row.aims {
                let can_be_met = match *aim {
                    Goal::OfBestPeer(_, bound)
                    | Goal::OfNginx(bound)
                    | Goal::Growth(bound)
                    | Goal::Below(_, bound) => bound > 0.0,
                    Goal::Excess { variants, .. } => {
                        variants.iter().all(|at| *at < row.variants.len())
                    }
                };
                assert!(can_be_met, "{}: {aim:?}", row.name);
            }
        }
    }
}
