//! The real Traefik and Evenkeel read the same random labels from one daemon.

mod middlewares;
mod settings;

use std::net::SocketAddr;

use evenkeel_testkit::{
    Evenkeel, ExternalProcess, Origin, ReadyCheck, WAIT_TIMEOUT, need, reserve_port, wait_until,
};
use evenkeel_types::SplitMix64;
use serde_json::Value as Json;

use super::labels::config;
use super::{Daemon, Engine, container, with};
use crate::differential::{TestRequest, path_echo, pick, seeds};
use crate::support::start;

const HOSTS: &[&str] = &["a.test", "a.test", "b.test", "c.example"];
const PATHS: &[&str] = &[
    "/",
    "/admin",
    "/admin/x",
    "/admin/x.php",
    "/administrator",
    "/api/v1/x",
    "/api/x.php",
    "/b%C3%BCro/x",
    "/a%20b",
    "/a@b",
    "/a%7Cb",
];
const HOST_MATCHERS: &[&str] = &[
    "Host(`a.test`)",
    "Host(`a.test`)",
    "Host(`a.test`)",
    "host(\"B.test\")",
    "Host(`*.test`)",
    "(Host(`a.test`) || Host(`b.test`))",
    r"HostRegexp(`^[ab]\.test`)",
    "!Host(`b.test`)",
];
const OTHER_MATCHERS: &[&str] = &[
    "PathPrefix(`/`)",
    "PathPrefix(`/admin`)",
    "PathPrefix(`/admin/`)",
    "PathPrefix(`/a`)",
    "PathPrefix(`/api/v1`)",
    "PathPrefix(`/büro`)",
    "PathPrefix(`/a b`)",
    "PathPrefix(`/a|`)",
    "Path(`/admin`)",
    "Path(`/admin/x`,)",
    "Path(`/a@b`)",
    "Path(`/%61dmin`)",
    "Path(`/büro/x`)",
    r#"Path("/\x61dmin")"#,
    "Path(`admin`)",
    r"PathRegexp(`\.php$`)",
    "PathRegexp(`(?i)^/ADMIN`)",
    "PathRegexp(`^/b.ro`)",
    r"PathRegexp(`\Qadmin\E`)",
    "!PathPrefix(`/api`)",
    "Method(`delete`)",
    "ClientIP(`127.0.0.0/8`)",
    "!(Method(`GET`) && PathPrefix(`/admin`))",
    "Query(`a`, `/b`)",
    "!Header(`x-a`, `b`)",
];
/// `#` stands for the number of the router.
const GUARDS: &[&str] = &[
    "routers.r#.middlewares=deny",
    "routers.r#.middlewares=deny",
    "routers.r#.Middlewares=deny@docker",
    "routers.R#.middlewares=deny",
    "routers.r#.middlewares=missing",
    "routers.r#.middleware=deny",
    "routers.r#.middlewares[0]=deny",
    "router.r#.middlewares=deny",
    "services.s#.middlewares=deny",
    "routers.r#.service=noop@internal",
    "routers.r0.middlewares=deny",
    "routers.r#.middlewares=password",
    "routers.r#.middlewares=strip,password",
    "routers.r#.middlewares=password,strip",
    "routers.r#.middlewares=chain",
    "routers.r#.middlewares=secure",
    "routers.r#.middlewares=moved",
    "routers.r#.middlewares=moved,deny",
    "routers.r#.middlewares=cors,deny",
    "routers.r#.middlewares=auth",
    "routers.r#.middlewares=strip,auth",
];
const MIDDLEWARES: &[&str] = &[
    "deny.ipallowlist.sourcerange=192.0.2.1",
    "password.basicauth.users=nobody:",
    "strip.stripprefix.prefixes=/admin",
    "chain.chain.middlewares=strip,deny",
    "secure.redirectscheme.scheme=https",
    "moved.redirectregex.regex=^.*$",
    "moved.redirectregex.replacement=/new",
    "cors.headers.accesscontrolalloworiginlist=*",
];
const SETTINGS: &[&str] = &[
    "routers.r#.priority=1",
    "routers.r#.priority=30",
    "routers.r#.priority=900",
    "routers.r#.priority=-1",
    "routers.r#.priority=0",
    "routers.r#.priority=0x40",
    "routers.r#.priority=high",
    "routers.r#.entrypoints=public",
    "routers.r#.entrypoints=inner",
    "routers.r#.entrypoints=inner, public",
    "routers.r#.tls=0",
    "routers.r#.tls=yes",
    "services.s#.loadbalancer.server.weight=0",
    "services.s#.loadbalancer.passhostheader=true",
];

/// The labels of two containers, without `traefik.http.`. The first router is usually open.
fn random_labels(random: &mut SplitMix64) -> Vec<Vec<String>> {
    let mut containers = vec![Vec::new(), Vec::new()];
    for number in 0..2 + random.below(3) {
        let host = pick(random, HOST_MATCHERS);
        let other = pick(random, OTHER_MATCHERS);
        let rule = match random.below(6) {
            0..4 if number == 0 => pick(random, &["Host(`a.test`)", "PathPrefix(`/`)"]).to_owned(),
            0 => host.to_owned(),
            1 | 2 => other.to_owned(),
            3 => format!("{host} && {other} || {}", pick(random, OTHER_MATCHERS)),
            _ => format!("{host} && {other}"),
        };

        let mut labels = vec![format!("routers.r#.rule={rule}")];
        if number % 2 == 1 {
            labels.push(pick(random, GUARDS).to_owned());
        }
        if random.below(3) == 0 {
            labels.push(pick(random, SETTINGS).to_owned());
        }
        let numbered = labels.iter().map(|label| label.replace('#', &number.to_string()));
        containers[random.below(2) as usize].extend(numbered);
    }
    containers
}

fn enabled(name: &str, address: &str, labels: &[String]) -> Json {
    let pairs = labels.iter().map(|label| label.split_once('=').unwrap());
    let mut labels: Json =
        pairs.map(|(key, value)| (format!("traefik.http.{key}"), value)).collect();
    labels["traefik.enable"] = "true".into();
    with(&container(name, address), "/Labels", labels)
}

/// Both balancers, with one daemon.
struct Pair {
    proxy: Evenkeel,
    /// Ours and Traefik's, for each entry point.
    addresses: [[SocketAddr; 2]; 2],
    _traefik: ExternalProcess,
    daemon: Daemon,
}

impl Pair {
    fn start() -> Self {
        Self::with_settings(&[])
    }

    /// Both get these settings of Traefik, as keys with dots and values in TOML.
    fn with_settings(settings: &[(&str, &str)]) -> Self {
        let daemon = Daemon::start(Engine::Docker, &[]);
        let proxy = start(config(&daemon, &settings::ours(settings)));
        let (own, dynamic) = settings::of_traefik(settings);
        let dynamic = daemon.dir.write("dynamic.toml", &dynamic);

        // No listener is named after the entry point `public`.
        let [public, inner] = [(); 2].map(|()| reserve_port());
        let settings = format!(
            "global.checkNewVersion = false\nglobal.sendAnonymousUsage = false\n\
             entryPoints.public.address = '{public}'\nentryPoints.inner.address = '{inner}'\n\
             providers.providersThrottleDuration = '1ms'\nproviders.file.filename = {dynamic:?}\n\
             providers.docker.endpoint = 'unix://{{dir}}/docker.sock'\n{own}"
        );
        let file = daemon.dir.write("traefik.toml", &settings);
        let args = ["--configFile", file.to_str().unwrap()];
        let traefik =
            ExternalProcess::start("traefik", &args, &ReadyCheck::Accepts(public.addr().into()));
        wait_until("both to subscribe", WAIT_TIMEOUT, || {
            daemon.state.lock().unwrap().subscribers.len() >= 2
        });

        let addresses =
            [[proxy.web(), public.addr()], [proxy.listener_addr("inner"), inner.addr()]];
        Self { proxy, addresses, _traefik: traefik, daemon }
    }

    /// Waits until both have read the containers. A further one defines `middlewares`.
    fn load(&self, revision: u64, containers: &[Json], middlewares: &[&str]) {
        let mut labels = vec![
            format!("routers.ready.rule=Host(`ready`) && Path(`/{revision}`)"),
            "routers.ready.priority=1000".to_owned(),
        ];
        labels.extend(middlewares.iter().map(|label| format!("middlewares.{label}")));
        let marker = Origin::start("ready");
        let all = [containers, &[enabled("ready", &marker.to_string(), &labels)]].concat();
        self.daemon.change(&all, "container start");

        let ready = TestRequest::get("ready", &format!("/{revision}"));
        wait_until(&format!("revision {revision}"), WAIT_TIMEOUT, || {
            self.addresses
                .as_flattened()
                .iter()
                .all(|address| ready.send(*address).origin() == "ready")
        });
    }
}

#[test]
#[ignore = "needs traefik"]
fn nothing_is_served_that_traefik_denies() {
    need!("traefik");
    let origin = path_echo();
    let service = middlewares::auth_service();
    let auth = format!("auth.forwardauth.address=http://{service}");
    let pair = Pair::start();

    let mut served = 0;
    for seed in seeds(20) {
        let random = &mut SplitMix64::new(seed);
        let labels = random_labels(random);
        let containers =
            [0, 1].map(|at| enabled(&format!("c{at}"), &origin.to_string(), &labels[at]));
        pair.load(seed, &containers, &[MIDDLEWARES, &[&auth]].concat());

        for [ours, theirs] in pair.addresses.into_iter().cycle().take(120) {
            let request = TestRequest::random(random, HOSTS, PATHS);
            let response = request.send(ours);
            if response.status != 200 {
                continue;
            }

            // The two resolve dot segments differently, so the target may get another path.
            let status = request.send(theirs).status;
            let is_admitted =
                status == 200 || request.as_forwarded(&response).send(theirs).status == 200;
            assert!(
                is_admitted,
                "seed {seed}: Traefik responds {status} to {request:?}\n{labels:#?}"
            );
            served += 1;
        }
    }
    println!("{served} requests were served");
    assert!(served > 200, "rejecting everything proves nothing");
}
