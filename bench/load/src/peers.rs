//! The proxies that are compared.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use evenkeel_testkit::signal::{SIGHUP, SIGUSR2};
use minijinja::value::Serde;
use minijinja::{Value, context};

use crate::check_client::HOST;
use crate::environment::{BenchEnv, Process, TUNNEL_IP, installed, output};
use crate::rows::{OriginKind, Workload};
use crate::site;
use crate::template::{render, workspace_root};

/// One program to measure.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    /// Its name in the table.
    pub(crate) name: String,
    /// One of [`PEER_KINDS`]; determines how it is configured and started.
    pub(crate) kind: &'static str,
    pub(crate) version: String,
    pub(crate) program: PathBuf,
    /// The directive that loads nginx's stream module, if there is one.
    stream_module: Option<String>,
    /// Whether this build of nginx or HAProxy has HTTP/3.
    has_quic: bool,
}

/// Where Debian installs nginx's stream module.
const NGINX_STREAM_MODULE: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";
/// From this many bytes on, a body is large.
const BULK_BODY_BYTES: usize = 256 * 1024;
/// The peers that are measured by default; the names of other programs begin with one of these. The
/// templates of a kind are `peers/KIND.*`, and `KIND.args` is its command line.
const PEER_KINDS: [&str; 7] =
    ["caddy", "evenkeel", "haproxy", "nginx", "pen", "rathole", "traefik"];
const OTHER_ALGORITHMS: [&str; 3] = ["round-robin", "least-connections", "peak-ewma"];

/// `NAME=PATH` of another peer.
pub(crate) fn named_path(word: &str) -> Result<(String, PathBuf), &'static str> {
    let (name, path) = word.split_once('=').ok_or("write NAME=PATH")?;
    Ok((name.to_owned(), path.into()))
}

/// The requested peers, grouped by kind. Evenkeel is built unless it is given; other peers that are
/// not installed are left out with a remark.
pub(crate) fn find(only: &[String], extra: &[(String, PathBuf)]) -> Result<Vec<Peer>> {
    let is_requested = |name: &str| only.is_empty() || only.iter().any(|wanted| wanted == name);
    let mut found = Vec::new();
    for (name, program) in extra.iter().filter(|(name, _)| is_requested(name)) {
        found.push(Peer::new(name, program.clone())?);
    }
    for name in PEER_KINDS.into_iter().filter(|name| is_requested(name)) {
        if found.iter().any(|peer| peer.name == name) {
            continue;
        }
        match if name == "evenkeel" { Ok(build()?) } else { installed(name) } {
            Ok(program) => found.push(Peer::new(name, program)?),
            Err(reason) => println!("{name} is left out: {reason}"),
        }
    }
    // Paired runs compare with the first.
    found.sort_by_key(|peer| (peer.kind != "evenkeel", peer.kind));
    if let Some(name) = only.iter().find(|name| !found.iter().any(|peer| peer.name == **name)) {
        bail!("there is no peer {name}");
    }
    ensure!(!found.is_empty(), "no peer to measure");
    Ok(found)
}

fn build() -> Result<PathBuf> {
    let root = workspace_root();
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let done =
        cargo.args(["build", "--release", "--package", "evenkeel"]).current_dir(&root).status()?;
    ensure!(done.success(), "evenkeel cannot be built");
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    Ok(root.join(target).join("release/evenkeel"))
}

impl Peer {
    /// Asks the program for its version. `name` begins with its kind.
    pub(crate) fn new(name: &str, program: PathBuf) -> Result<Self> {
        let kind = PEER_KINDS.into_iter().find(|kind| name.starts_with(kind));
        let kind = kind.with_context(|| {
            format!("peer {name}: a name begins with one of {}", PEER_KINDS.join(", "))
        })?;
        let run = |option: &str| output(Command::new(&program).arg(option));
        let version = match kind {
            "evenkeel" => run("--version")?,
            "caddy" => format!("Caddy {}", run("version")?.split(' ').next().unwrap_or_default()),
            "traefik" => {
                format!("Traefik {}", run("version")?.split_whitespace().nth(1).unwrap_or_default())
            }
            "rathole" => run("--version")?
                .lines()
                .find_map(|line| line.strip_prefix("Build Version:"))
                .map_or("rathole".into(), |number| format!("rathole {}", number.trim())),
            // It has no option that prints its version.
            "pen" => output(Command::new("dpkg-query").args(["-W", "-f=pen ${Version}", "pen"]))
                .unwrap_or("pen".into()),
            "nginx" => with_tls_library(&run("-V")?),
            _ => with_tls_library(&run("-vv")?),
        };
        let stream_module = if kind == "nginx" { stream_module(&run("-V")?) } else { None };
        let has_quic = match kind {
            "nginx" => run("-V")?.contains("--with-http_v3_module"),
            "haproxy" => run("-vv")?.contains("+QUIC "),
            _ => false,
        };
        Ok(Self { name: name.to_owned(), kind, version, program, stream_module, has_quic })
    }

    pub(crate) fn has_http3(&self) -> bool {
        self.has_quic || matches!(self.kind, "caddy" | "evenkeel" | "traefik")
    }

    pub(crate) fn is_ours(&self) -> bool {
        self.kind == "evenkeel" && !self.is_other_algorithm()
    }

    /// Whether it is Evenkeel with an algorithm that `auto` is compared with.
    pub(crate) fn is_other_algorithm(&self) -> bool {
        OTHER_ALGORITHMS.contains(&self.name.as_str())
    }

    /// Itself and, for Evenkeel in a balancing scenario, one peer for each other algorithm.
    pub(crate) fn with_algorithms(&self, work: &Workload) -> impl Iterator<Item = Self> {
        let others = if self.name == "evenkeel" && work.scenario.is_some() {
            &OTHER_ALGORITHMS[..]
        } else {
            &[]
        };
        std::iter::once(self.clone())
            .chain(others.iter().map(|name| Self { name: (*name).to_owned(), ..self.clone() }))
    }

    /// The signal that makes it reload its configuration.
    pub(crate) fn reload_signal(&self) -> i32 {
        if self.kind == "haproxy" { SIGUSR2 } else { SIGHUP }
    }

    /// Whether it can do this work: a TCP relay takes no part in the HTTP rows, nor does nginx
    /// without its stream module (Debian: `libnginx-mod-stream`) in the TCP rows.
    pub(crate) fn supports(&self, work: &Workload) -> bool {
        if work.policy.is_some() {
            return match (self.kind, work.common_policy.as_deref()) {
                // Lua is no part of nginx.
                ("nginx", Some("script")) => false,
                ("haproxy" | "nginx", Some(_)) => true,
                _ => self.is_ours(),
            };
        }
        match self.kind {
            "caddy" => work.http3.is_some() || work.sites > 0,
            "traefik" => work.http3.is_some(),
            _ if work.http3.is_some() => self.is_ours() || self.has_quic,
            // The others need a socket for each flow.
            _ if work.flows > 0 || work.plain_sites > 0 => self.is_ours(),
            _ if work.dsr.is_some() || work.automatic.is_some() => self.is_ours(),
            _ if work.bandwidth_mbit > 0 && work.workers > 1 => self.is_ours(),
            _ if work.round_trip_ms > 0 => self.is_ours(),
            _ if work.viewers.is_some() || work.distinct_urls => self.is_ours(),
            "rathole" => {
                work.tunnel == Some(true)
                    && !work.tunnel_tls
                    && work.workers == 1
                    && work.agents == 0
            }
            _ if work.tunnel.is_some() => self.is_ours(),
            "pen" => work.tcp || work.udp,
            "nginx" if work.http2_targets => nginx_has_http2_targets(&self.version) && !work.grpc,
            "haproxy" if work.cache_on_disk || work.regex || work.forward_auth => false,
            // Its built-in compressor has only one level.
            "haproxy" if work.compress.as_ref().is_some_and(|level| level != "fastest") => false,
            "nginx" => !(work.tcp || work.udp) || self.stream_module.is_some(),
            "haproxy" => !work.udp && !work.files && work.origin != OriginKind::Php,
            _ => true,
        }
    }

    /// Writes its configuration, which responds to `/generation` with the generation.
    pub(crate) fn configure(
        &self,
        bench_env: &BenchEnv,
        work: &Workload,
        targets: &[String],
        listen: SocketAddr,
        generation: u64,
    ) -> Result<()> {
        if work.files {
            bench_env.write("static.bin", &"x".repeat(work.body))?;
            site::write_files(bench_env, work.site_files)?;
        }
        let usual = if work.auto || work.scenario.is_some() { "auto" } else { "round-robin" };
        let algorithm = if self.is_other_algorithm() { &self.name } else { usual };
        if work.automatic == Some(true) {
            for name in site_names(work).iter().map(String::as_str).chain([HOST]) {
                bench_env.store_automatic_certificate(name)?;
            }
        }
        let values = context! {
            dir => bench_env.dir(),
            listen => listen.to_string(),
            tunnels => tunnels(listen).to_string(),
            generation,
            algorithm,
            host => HOST,
            site_names => site_names(work),
            second_node => second_node(listen).to_string(),
            // With large bodies, larger buffers and splicing pay off.
            bulk => work.body.max(work.upload) >= BULK_BODY_BYTES || work.origin == OriginKind::Iperf,
            modules => self.stream_module.as_deref().filter(|_| work.tcp || work.udp).unwrap_or_default(),
            certificate => bench_env.certificate(work),
            // How many idle connections to targets may be kept.
            idle => work.targets.max(256),
            targets => targets.to_vec(),
            // The load generators use the same paths.
            routes => (0..work.routes).map(|n| format!("/r{n:05}")).collect::<Vec<_>>(),
            ..Value::from(Serde(work))
        };
        for file in std::fs::read_dir(workspace_root().join("bench/load/peers"))? {
            let name = file?.file_name().to_string_lossy().into_owned();
            if name.starts_with(self.kind) {
                bench_env.write(&name, &render(&format!("peers/{name}"), &values)?)?;
            }
        }
        Ok(())
    }

    /// Starts it with the configuration that `configure` wrote.
    pub(crate) fn launch(&self, bench_env: &BenchEnv) -> Result<Process> {
        self.launch_part(bench_env, "")
    }

    /// The same for another of its programs, such as `-agent`.
    pub(crate) fn launch_part(&self, bench_env: &BenchEnv, part: &str) -> Result<Process> {
        let text =
            std::fs::read_to_string(format!("{}/{}{part}.args", bench_env.dir(), self.kind))?;
        let words =
            text.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace);
        bench_env.start(&self.name, &bench_env.cores.proxy, &self.program, words)
    }
}

/// Where the agents of a proxy connect.
pub(crate) fn tunnels(proxy: SocketAddr) -> SocketAddr {
    SocketAddr::new(TUNNEL_IP.into(), proxy.port())
}

/// Where the `[sync]` peer of a proxy listens. The proxy itself uses the address for agents.
pub(crate) fn second_node(proxy: SocketAddr) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 3], proxy.port()))
}

/// The host names that have a certificate, besides that of the requests.
pub(crate) fn site_names(work: &Workload) -> Vec<String> {
    (1..work.sites).map(|number| format!("site{number}.{HOST}")).collect()
}

/// This many addresses of the loopback network, all with the origin's port.
pub(crate) fn targets(origin: SocketAddr, count: usize) -> Vec<String> {
    if count == 1 {
        return vec![origin.to_string()];
    }
    let address = |n: usize| {
        format!("127.{}.{}.{}:{}", 1 + n / 62_500, n / 250 % 250, 1 + n % 250, origin.port())
    };
    (0..count).map(address).collect()
}

/// The directive that loads the stream module: empty if it is built in, `None` if it is missing.
fn stream_module(build: &str) -> Option<String> {
    let has = |option: &str| build.split_whitespace().any(|word| word == option);
    let is_loadable = has("--with-stream=dynamic") && Path::new(NGINX_STREAM_MODULE).is_file();
    let load = is_loadable.then(|| format!("load_module {NGINX_STREAM_MODULE};"));
    if has("--with-stream") { Some(String::new()) } else { load }
}

/// Whether nginx has `proxy_http_version 2`, by a version such as `nginx/1.31.1 with OpenSSL 3.6.5`.
fn nginx_has_http2_targets(version: &str) -> bool {
    let numbers = version.split(['/', '.', ' ']).skip(1).map_while(|part| part.parse::<u32>().ok());
    numbers.ge([1, 29, 4])
}

/// The version of nginx or HAProxy, and that of the TLS library with which it runs.
fn with_tls_library(printed: &str) -> String {
    let is_about_library =
        |line: &&str| line.starts_with("built with ") || line.starts_with("Running on ");
    let mut lines = printed.lines().filter(is_about_library);
    let library = lines.find_map(|line| line.rsplit_once("OpenSSL "));
    match library.and_then(|(_, rest)| rest.split(' ').next()) {
        Some(number) => format!("{} with OpenSSL {number}", version_line(printed)),
        None => version_line(printed),
    }
}

fn version_line(printed: &str) -> String {
    let line = printed.lines().next().unwrap_or_default().trim_start_matches("nginx version: ");
    line.split(" - http").next().unwrap_or_default().to_owned()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::machine::Cores;
    use crate::rows;

    /// A peer that is never started.
    pub(crate) fn peer(kind: &'static str) -> Peer {
        let name = kind.to_owned();
        let version = "v1".to_owned();
        let stream_module = Some(String::new());
        Peer { name, kind, version, program: PathBuf::new(), stream_module, has_quic: true }
    }

    #[test]
    fn every_row_fills_every_template() {
        let bench_env = BenchEnv::on(Cores::for_tests()).unwrap();
        let origin = "127.0.0.1:81".parse().unwrap();
        let listen = "127.0.0.1:80".parse().unwrap();
        let limits = Some(rows::Limits { connections: 600, at_once: 64, pending: 32 });
        let stress = Workload { stress: true, reloads: true, limits, ..Workload::default() };
        for work in rows::all().unwrap().into_iter().flat_map(|row| row.variants).chain([stress]) {
            let work = Workload { sites: work.sites.min(2), ..work };
            for peer in PEER_KINDS.map(peer).iter().filter(|peer| peer.supports(&work)) {
                peer.configure(&bench_env, &work, &targets(origin, work.targets), listen, 7)
                    .unwrap();
            }
        }
        let text = std::fs::read_to_string(format!("{}/evenkeel.toml", bench_env.dir())).unwrap();
        for part in [
            "127.0.0.1:80",
            "127.0.0.1:81",
            "\"7\"",
            "admin.sock",
            "max_connections = 600",
            "pending = 32",
        ] {
            assert!(text.contains(part), "{part} is missing in {text}");
        }
    }

    #[test]
    fn targets_are_distinct_addresses_of_one_origin() {
        let many = targets("127.0.0.1:81".parse().unwrap(), 10_000);
        let distinct: std::collections::BTreeSet<_> = many.iter().collect();
        assert_eq!((distinct.len(), &*many[9999]), (10_000, "127.1.39.250:81"));
        assert_eq!(many[0], "127.1.0.1:81");
        assert!(
            many.iter().all(|address| address.parse::<SocketAddr>().unwrap().ip().is_loopback())
        );
        assert_eq!(targets("127.0.0.1:81".parse().unwrap(), 1), ["127.0.0.1:81"]);
    }

    #[test]
    fn version_is_parsed_from_program_output() {
        assert_eq!(version_line("nginx version: nginx/1.22.1\n"), "nginx/1.22.1");
        let haproxy = "HAProxy version 2.6.12-1 2026/10/17 - https://haproxy.org/\nStatus";
        assert_eq!(version_line(haproxy), "HAProxy version 2.6.12-1 2026/10/17");
        for (printed, expected) in [
            (
                "nginx version: nginx/1.31.1\nbuilt with OpenSSL 3.5.6 7 Apr 2026 (running with OpenSSL 3.6.5 29 Sep 2026)",
                "nginx/1.31.1 with OpenSSL 3.6.5",
            ),
            (
                "HAProxy version 3.5.0\nRunning on: Linux\nRunning on SSL library version : OpenSSL 3.6.5 29 Sep 2026",
                "HAProxy version 3.5.0 with OpenSSL 3.6.5",
            ),
        ] {
            assert_eq!(with_tls_library(printed), expected);
        }
        assert_eq!(stream_module("--with-http --with-stream"), Some(String::new()));
        assert_eq!(stream_module("--with-stream_ssl_module"), None);
        assert_eq!(stream_module(""), None);
    }

    #[test]
    fn nginx_takes_part_with_http2_targets_from_1_29_4() {
        let versions =
            ["nginx/1.22.1", "nginx/1.29.3", "nginx/1.29.4", "nginx/1.31.11 with OpenSSL 3.6.5"];
        assert_eq!(versions.map(nginx_has_http2_targets), [false, false, true, true]);
    }

    #[test]
    fn peer_kind_is_the_prefix_of_its_name() {
        let kind = |name| Peer::new(name, "echo".into()).map(|peer| peer.kind).ok();
        assert_eq!(
            ["haproxy-3.5", "evenkeel-old", "pen", "envoy"].map(kind),
            [Some("haproxy"), Some("evenkeel"), Some("pen"), None]
        );
    }

    #[test]
    fn pen_is_configured_by_arguments() {
        let bench_env = BenchEnv::on(Cores::for_tests()).unwrap();
        bench_env.write("pen.args", "# why\n-f  -r\n127.0.0.1:80 127.0.0.1:81\n").unwrap();
        let pen = Peer { program: "echo".into(), ..peer("pen") }.launch(&bench_env).unwrap();
        assert_eq!(
            pen.finish(evenkeel_testkit::WAIT_TIMEOUT).unwrap(),
            "-f -r 127.0.0.1:80 127.0.0.1:81"
        );
    }

    #[test]
    fn the_configuration_has_routes_and_limits_only_when_they_are_set() {
        let bench_env = BenchEnv::on(Cores::for_tests()).unwrap();
        let text = |work: Workload| {
            let targets = ["127.0.0.1:81".to_owned()];
            let listen = "127.0.0.1:80".parse().unwrap();
            peer("evenkeel").configure(&bench_env, &work, &targets, listen, 7).unwrap();
            std::fs::read_to_string(format!("{}/evenkeel.toml", bench_env.dir())).unwrap()
        };
        let free = text(Workload { stress: true, reloads: true, ..Workload::default() });
        for part in ["max_connections", "[pool.app.limits]", "/r00000"] {
            assert!(!free.contains(part), "{part} is in {free}");
        }
        let routed = text(Workload { routes: 2, ..Workload::default() });
        assert_eq!(
            ["/r00000", "/r00001", "/r00002"].map(|path| routed.contains(path)),
            [true, true, false]
        );
    }
}
