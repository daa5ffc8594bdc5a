//! Damaging one label of a guarded route never admits more requests, nor does a router without `tls`.

use std::net::IpAddr;

use evenkeel_config::contribution::{Contributions, Merged};
use evenkeel_config::{Action, Config, EmptySource, load};
use evenkeel_route::{Request, RouteTable};
use evenkeel_types::SplitMix64;
use serde_json::{Value as Json, json};

use super::containers::ContainerReader;
use super::labels::translate;

const FILE: &str = "
    docker.traefik_labels = true
    docker.traefik_middlewares.'office.ipallowlist.sourcerange' = '10.0.0.0/8'
    listener.web = { bind = ':80', protocol = 'http' }
    listener.inner = { bind = ':81', protocol = 'http' }
";

/// One label is drawn from each list; an empty text stands for none.
type Choices = &'static [&'static [&'static str]];

const OWN_GUARD: Choices = &[
    &["when.host=shop.test", "when.host=*.test", ""],
    &["when.path=/admin/**", "when.path=~/admin.*", "when.path=/*/users"],
    &["allow=10.0.0.0/8", "deny=192.0.2.0/24", "respond.status=403"],
    &["order=1", "rank=9", ""],
    &["listener=web", "when.method=GET", "timeouts.response=3s", ""],
];
const OWN_OPEN: Choices = &[
    &["when.host=shop.test", "when.host=*.test"],
    &["when.path=/admin/users", "when.path=~/.*", "", ""],
    &["order=2", "when.method=GET", "", ""],
];
const TRAEFIK_GUARD: Choices = &[
    &["rule=Host(`shop.test`) && PathPrefix(`/admin`)", "rule=PathRegexp(`^/admin`)"],
    &["middlewares=auth", "middlewares=office@file"],
    &["priority=100", ""],
    &["entrypoints=web", "entrypoints=public", ""],
];
const TRAEFIK_OPEN: Choices = &[
    &["rule=Host(`shop.test`)", "rule=Host(`shop.test`) && Path(`/admin/users`)"],
    &["priority=50", ""],
];

#[derive(Debug, Clone, Copy, PartialEq)]
struct Outsider {
    listener: &'static str,
    host: &'static str,
    path: &'static str,
}

impl Request for Outsider {
    fn host(&self) -> &str {
        self.host
    }

    fn path(&self) -> &str {
        self.path
    }

    fn query(&self) -> &str {
        ""
    }

    fn method(&self) -> &str {
        "GET"
    }

    fn has_header(&self, _: &str, _: &dyn Fn(&[u8]) -> bool) -> bool {
        false
    }

    fn client(&self) -> Option<IpAddr> {
        Some([192, 0, 2, 1].into())
    }
}

/// The configuration with the labels of each container.
fn merged(file: &Config, containers: &[Vec<String>]) -> Merged {
    let container = |(number, labels): (usize, &Vec<String>)| {
        let labels = labels.iter().map(|label| label.split_once('=').unwrap());
        let labels: Json = labels.chain([("traefik.enable", "true")]).collect();
        json!({ "Names": [format!("/c{number}")], "State": "running", "Labels": labels })
    };
    let containers: Vec<_> = containers.iter().enumerate().map(container).collect();
    let reader = ContainerReader::default();
    let mut sources = Contributions::default();
    sources.set("docker", translate(file, file.docker.as_ref().unwrap(), &reader, &containers).0);
    sources.merge(file)
}

/// The requests that reach a pool without a guard.
fn admitted(file: &Config, containers: &[Vec<String>]) -> Vec<Outsider> {
    let config = merged(file, containers).config;

    let mut admitted = Vec::new();
    for listener in ["web", "inner"] {
        let routes = config.listener(listener).unwrap().routes();
        let table = RouteTable::build(&Vec::from_iter(routes.iter().map(|one| one.when.clone())));
        let is_open = |at: usize| {
            let access = &routes[at].policies.access_control.access;
            matches!(routes[at].action, Action::Pool(_))
                && access.allow.is_none()
                && access.deny.is_empty()
        };
        for host in ["shop.test", "other.test", "example.com"] {
            let requests = ["/", "/admin", "/admin/users", "/a/users"].map(|path| Outsider {
                listener,
                host,
                path,
            });
            admitted
                .extend(requests.into_iter().filter(|one| table.find(one).is_some_and(is_open)));
        }
    }
    admitted
}

fn draw(random: &mut SplitMix64, prefix: &str, choices: Choices) -> Vec<String> {
    let drawn = choices.iter().map(|all| all[random.below(all.len() as u64) as usize]);
    drawn.filter(|label| !label.is_empty()).map(|label| format!("{prefix}.{label}")).collect()
}

/// Makes the value invalid, or mistypes one character of the key. The route's name changes only in
/// case, since another name is a valid label of another route.
fn damaged(random: &mut SplitMix64, label: &str) -> String {
    let (key, value) = label.split_once('=').unwrap();
    let at = random.below(key.len() as u64) as usize;
    let (before, rest) = key.split_at(at);
    let (typed, after) = rest.split_at(1);
    let name = key.find("admin").unwrap();
    match random.below(5) {
        0 => format!("{key}=(? {value}"),
        1 if !(name - 1..=name + 5).contains(&at) => format!("{before}{after}={value}"),
        2 if !(name..=name + 5).contains(&at) => format!("{before}x{typed}{after}={value}"),
        3 => format!("{key}.x={value}"),
        _ => format!("{before}{}{after}={value}", typed.to_uppercase()),
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it sets only the length of the test")]
fn damaging_one_label_of_a_guarded_route_admits_no_more() {
    let file = load(FILE, "test", &EmptySource).unwrap();
    let scale = std::env::var("EVENKEEL_GUARD_SCALE").map_or(1, |text| text.parse().unwrap());
    let mut admitted_before = 0;
    for seed in 0..1_000 * scale {
        let random = &mut SplitMix64::new(seed);
        let (prefix, guard, open) = match seed % 2 {
            0 => ("evenkeel.route", OWN_GUARD, OWN_OPEN),
            _ => ("traefik.http.routers", TRAEFIK_GUARD, TRAEFIK_OPEN),
        };
        let mut guard = draw(random, &format!("{prefix}.admin"), guard);
        let open = draw(random, &format!("{prefix}.shop"), open);
        let at = random.below(guard.len() as u64) as usize;

        // Without its only condition, a guard can close only the routes of its own container.
        let is_condition = |label: &String| {
            [".when.host", ".when.path", ".rule"].iter().any(|key| label.contains(key))
        };
        let keeps_condition =
            (0..guard.len()).any(|other| other != at && is_condition(&guard[other]));
        let placement = if keeps_condition { random.below(3) } else { 0 };
        let containers = |guard: &[String]| match placement {
            0 => vec![[guard, &open].concat()],
            1 => vec![guard.to_vec(), open.clone()],
            _ => vec![open.clone(), guard.to_vec()],
        };

        let before = admitted(&file, &containers(&guard));
        guard[at] = damaged(random, &guard[at]);
        let mut gained = admitted(&file, &containers(&guard));
        gained.retain(|request| !before.contains(request));
        assert_eq!(gained, [], "seed {seed}: {:#?}", containers(&guard));
        admitted_before += before.len();
    }
    assert!(admitted_before > 1_000, "the open routes must serve");
}

/// [`FILE`] with TLS on the listener `web`.
fn file_with_tls() -> Config {
    let text = FILE.replace("':80',", "':443', tls.automatic.names = 'localhost',");
    load(&text, "test", &EmptySource).unwrap()
}

fn traefik_labels(lines: &str) -> Vec<String> {
    lines.split(';').map(|label| format!("traefik.http.{}", label.trim())).collect()
}

#[test]
fn a_router_without_tls_takes_no_tls_requests_from_a_guard() {
    let file = file_with_tls();
    let guarded = "routers.b.rule=Host(`shop.test`); routers.b.middlewares=office@file";
    let below = "routers.a.rule=Host(`shop.test`) && PathPrefix(`/admin`)";

    for (open, is_served) in [
        (below, false),
        (&format!("{below}; routers.a.entrypoints=web"), false),
        ("routers.a.rule=Host(`shop.test`) || Host(`other.test`)", false),
        (&format!("{below}; routers.a.tls=true"), true),
        ("routers.a.rule=Host(`other.test`)", true),
    ] {
        for secure in ["routers.b.tls=true", "routers.b.entrypoints=websecure"] {
            let containers =
                [traefik_labels(open), traefik_labels(&format!("{guarded}; {secure}"))];
            let over_tls = admitted(&file, &containers).iter().any(|one| one.listener == "web");
            assert_eq!(over_tls, is_served, "{open}; {secure}");
        }
    }
}

#[test]
fn common_labels_are_served_with_one_pool_and_the_clients_address() {
    let labels = traefik_labels(
        "routers.a.rule=Host(`a`); routers.a.tls.options=default; routers.a.entrypoints=http,websecure;
         routers.a.middlewares=office@file,both; middlewares.both.chain.middlewares=office@file;
         routers.b.rule=Host(`b`); routers.b.middlewares=again; middlewares.again.retry.attempts=2;
         services.s.loadbalancer.sticky.cookie.path=/x; services.s.loadbalancer.sticky.cookie.maxage=60",
    );
    let Merged { config, rejected, .. } = merged(&file_with_tls(), &[labels]);
    assert!(rejected.is_empty(), "{rejected:?}");

    assert_eq!(config.pools.len(), 1);
    let affinity = format!("{:?}", config.pools[0].affinity);
    assert!(affinity.contains("\"/x\"") && affinity.contains("60s"), "{affinity}");

    let routes = config.listener("web").unwrap().routes();
    assert!(
        routes.len() == 2
            && routes.iter().all(|route| &*route.policies.request.set[0].0 == "x-real-ip")
    );
}

#[test]
fn a_changed_middleware_is_reported_without_its_values() {
    let [old, new] =
        [FILE, &FILE.replace("/8", "/9")].map(|text| load(text, "test", &EmptySource).unwrap());
    let changes: Vec<_> =
        evenkeel_config::diff(&old, &new).iter().map(ToString::to_string).collect();
    assert!(
        changes.len() == 1 && changes[0].ends_with("traefik_middlewares changed"),
        "{changes:?}"
    );
}

/// `settings` are lines of `docker.traefik_settings`.
fn admitted_with(settings: &str, labels: &[&str]) -> Vec<Outsider> {
    let file =
        load(&format!("{FILE}[docker.traefik_settings]\n{settings}"), "f", &EmptySource).unwrap();
    let labels = labels.iter().map(|label| format!("traefik.http.routers.{label}"));
    admitted(&file, &[labels.collect()])
}

#[test]
fn with_known_entry_points_a_router_is_served_only_on_those_that_it_names() {
    let settings = "'entryPoints.inner.http.tls' = 'false'";
    for (names, expected) in [("inner", true), ("http", false), ("web", false)] {
        let admitted = admitted_with(
            settings,
            &["a.rule=Host(`shop.test`)", &format!("a.entrypoints={names}")],
        );
        assert_eq!(!admitted.is_empty(), expected, "{names}");
        assert!(admitted.iter().all(|request| request.listener == "inner"));
    }
}

#[test]
fn client_certificates_close_all_paths_of_a_host() {
    let labels = [
        "api.rule=Host(`shop.test`) && PathPrefix(`/admin`)",
        "api.tls.options=own@file",
        "rest.rule=PathPrefix(`/`)",
        "rest.priority=1000",
    ];
    for (option, expected) in [("sniStrict", true), ("clientAuth.caFiles", false)] {
        let admitted = admitted_with(&format!("'tls.options.own.{option}' = 'true'"), &labels);
        assert_eq!(
            admitted.iter().any(|request| request.host == "shop.test"),
            expected,
            "{option}"
        );
        assert!(admitted.iter().any(|request| request.host == "other.test"));
    }
}

#[test]
fn retries_that_would_end_sooner_need_a_decision_but_are_served() {
    let file = load(FILE, "test", &EmptySource).unwrap();
    let docker = file.docker.as_ref().unwrap();

    for (options, needs_decision) in [
        ("attempts=11", false),
        ("attempts=12", true),
        ("attempts=3; middlewares.again.retry.initialinterval=1s", true),
        ("attempts=3; middlewares.again.retry.timeout=5s", true),
    ] {
        let labels = traefik_labels(&format!(
            "routers.a.rule=Host(`shop.test`); routers.a.middlewares=again; middlewares.again.retry.{options}"
        ));
        let pairs = labels.iter().map(|label| label.split_once('=').unwrap());
        let pairs: Json = pairs.chain([("traefik.enable", "true")]).collect();
        let container = json!({ "Names": ["/a"], "State": "running", "Labels": pairs });

        let findings = translate(&file, docker, &ContainerReader::default(), &[container]).1;
        let mut differences = findings.routers.values().flat_map(|router| &router.differences);
        assert_eq!(
            differences.any(|(status, _)| status.needs_decision()),
            needs_decision,
            "{options}"
        );
        assert!(!admitted(&file, &[labels]).is_empty(), "{options}");
    }
}
