//! `cli::plan` predicts the effects of a reload.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{TcpListener, TcpStream};

use evenkeel_admin_api::{EffectKind, Plan};
use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Origin, ReservedPort, TempDir, TestCa, TlsTerminator,
    WAIT_TIMEOUT, get, reserve_port, wait_until,
};
use evenkeel_types::SplitMix64;

use crate::process::helpers::run_cli_on;
use crate::support::start;

/// The parts of a configuration that are edited, each with the texts that it may have. `{0}` and
/// `{1}` are targets.
const PARTS: [&[&str]; 8] = [
    &["pool = 'a'\n", "pool = 'b'\n", "", "pool = 'a'\nmax_connections = 500\n"],
    &[
        "",
        "{route}name = 'shop'\nwhen.path = '/shop'\npool = 'c'\n",
        "{route}name = 'shop'\nwhen.path = '/shop'\npool = 'c'\nmax_requests = 9\n",
        "{route}name = 'shop'\nwhen.path = '/shop'\nrespond.status = 410\n",
    ],
    &["{route}name = 'login'\n", "{route}name = 'signin'\n"],
    &[
        "{login}",
        "{login}rate_limit = { rate = '1/h', burst = 1 }\n",
        "{login}rate_limit = { rate = '2/h', burst = 1 }\n",
        "{login}rate_limit = { rate = '1/h', burst = 1, key = 'header:host' }\n",
    ],
    &[
        "",
        "[listener.side]\nbind = '{p}'\nprotocol = 'http'\npool = 'a'\n",
        "[listener.side]\nbind = ['{p}', '{q}']\nprotocol = 'http'\npool = 'a'\n",
        "[listener.other]\nbind = '{q}'\nprotocol = 'http'\npool = 'a'\n",
    ],
    &[
        "[pool.spread]\ntargets = ['{0}']\n",
        "[pool.spread]\ntargets = ['{0}', '{1}']\n",
        "[pool.spread]\ntargets = ['{0}', { address = '{1}', weight = 2 }]\n",
        "[pool.spread]\ntargets = [{ address = '{0}', weight = 0 }, '{1}']\n",
    ],
    &[
        "[pool.sticky]\ntargets = ['{0}']\n",
        "[pool.sticky]\ntargets = ['{0}']\nalgorithm = 'p2c'\n",
    ],
    &[
        "",
        "affinity.by = 'client-ip'\n",
        "affinity = { by = 'client-ip', ttl = '2h' }\n",
        "affinity.by = 'header:host'\n",
    ],
];

struct Fixture {
    origins: [Origin; 3],
    ports: [ReservedPort; 2],
}

/// What clients see. Observing uses up their rate limits, and adds them to the affinity table.
struct Observation {
    /// A connection to each address that accepts.
    open: BTreeMap<String, Client>,
    side_listener: Option<String>,
    /// The origin that serves `/shop`, unless it also serves `/`; and the origin that serves `/`.
    responders: [Option<String>; 2],
    /// The route on which a full budget was found.
    full_budget: Option<String>,
    targets: BTreeSet<String>,
    /// The number of affinity entries before and after this observation.
    remembered: [usize; 2],
}

impl Fixture {
    fn config(&self, chosen: [usize; PARTS.len()]) -> String {
        let [a, b, c] = &self.origins;
        let parts: String = PARTS.iter().zip(chosen).map(|(texts, index)| texts[index]).collect();
        let fixed = ["spread", "sticky"]
            .map(|pool| format!("{{route}}when.path = '/{pool}'\npool = '{pool}'\n"));
        format!(
            "grace = '10m'\nworkers.count = 1\n[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n{parts}{}\
             [pool.a]\ntargets = ['{a}']\n[pool.b]\ntargets = ['{b}']\n[pool.c]\ntargets = ['{c}']\n",
            fixed.concat()
        )
        .replace("{route}", "[[listener.web.route]]\n")
        .replace("{login}", "when.path = '/login'\npool = 'a'\n")
        .replace("{0}", &a.to_string())
        .replace("{1}", &b.to_string())
        .replace("{p}", &self.ports[0].to_string())
        .replace("{q}", &self.ports[1].to_string())
    }

    fn observe(&self, proxy: &Evenkeel) -> Observation {
        let mut client = Client::connect(proxy.web());
        let mut who = |path: &str| {
            let response = client.get(path);
            let origin = self
                .origins
                .iter()
                .find(|origin| response.status == 200 && response.origin() == origin.name());
            origin.map_or_else(|| response.status.to_string(), ToString::to_string)
        };
        let shop = who("/shop");
        let rest = who("/");
        let is_full =
            [who("/login"), who("/login")].map(|response| response == "429") == [false, true];
        let login = proxy
            .admin
            .routes("web")
            .into_iter()
            .map(|route| route.route)
            .find(|name| name.ends_with("in"));
        let remembered = || proxy.admin.pool("sticky").clients.unwrap_or(0);
        let before = remembered();
        who("/sticky");
        let accepting = self.ports.iter().filter(|port| TcpStream::connect(port.addr()).is_ok());
        Observation {
            open: accepting.map(|port| (port.to_string(), Client::idle(port.addr()))).collect(),
            side_listener: proxy
                .admin
                .listeners()
                .into_iter()
                .map(|one| one.name)
                .find(|name| name != "web"),
            responders: [Some(shop).filter(|shop| *shop != rest), Some(rest)],
            full_budget: login.filter(|_| is_full),
            targets: (0..6).map(|_| who("/spread")).collect(),
            remembered: [before, remembered()],
        }
    }
}

/// The effects as clients have seen them.
fn observed_effects(
    mut before: Observation,
    after: &Observation,
) -> BTreeSet<(EffectKind, String)> {
    let mut found = BTreeSet::new();
    for (one, other, address, target) in [
        (after, &before, EffectKind::AddressOpens, EffectKind::TargetJoins),
        (&before, after, EffectKind::AddressCloses, EffectKind::TargetDrains),
    ] {
        found.extend(
            one.open
                .keys()
                .filter(|at| !other.open.contains_key(*at))
                .map(|at| (address, at.clone())),
        );
        found.extend(
            one.targets.difference(&other.targets).map(|at| (target, format!("spread/{at}"))),
        );
    }
    let ends = |client: &mut Client| {
        !(client.send(get("/"))
            && client.try_response("GET").is_ok_and(|response| !response.closes()))
    };
    if before.open.values_mut().any(ends) {
        found.insert((EffectKind::ListenerDrains, before.side_listener.unwrap()));
    }
    for (index, route) in ["web/shop", "web/default"].into_iter().enumerate() {
        found.extend(
            (before.responders[index] != after.responders[index])
                .then(|| (EffectKind::RouteMoves, route.to_owned())),
        );
    }
    found.extend(
        after.full_budget.as_ref().map(|route| (EffectKind::LimitResets, format!("web/{route}"))),
    );
    found.extend(
        (after.remembered[0] < before.remembered[1])
            .then(|| (EffectKind::AffinityResets, "sticky".to_owned())),
    );
    found
}

#[test]
#[ignore = "takes long"]
fn plan_matches_the_observed_effects_of_100_edits() {
    let fixture = Fixture {
        origins: ["a", "b", "c"].map(Origin::start),
        ports: [reserve_port(), reserve_port()],
    };
    let mut chosen = [0; PARTS.len()];
    let mut random = SplitMix64::new(15);
    let mut below = |bound: usize| random.next_u64() as usize % bound;
    let proxy = start(fixture.config(chosen));
    let mut before = fixture.observe(&proxy);
    let mut kinds = BTreeSet::new();
    for edit in 0..100 {
        for part in (0..=below(3)).map(|_| below(PARTS.len())).collect::<BTreeSet<_>>() {
            chosen[part] = (chosen[part] + 1 + below(PARTS[part].len() - 1)) % PARTS[part].len();
        }
        proxy.write_config(fixture.config(chosen));
        let output = run_cli_on(&proxy, &["plan", "--json", proxy.config_path().to_str().unwrap()])
            .expect_success();
        let plan: Plan = serde_json::from_str(&output).unwrap();
        assert!(!plan.changes.is_empty(), "edit {edit}: {chosen:?}");
        assert_eq!(proxy.admin.reload().changes, plan.changes, "edit {edit}");
        let after = fixture.observe(&proxy);
        let planned: BTreeSet<_> =
            plan.effects.into_iter().map(|effect| (effect.kind, effect.subject)).collect();
        assert_eq!(observed_effects(before, &after), planned, "edit {edit}: {output}");
        kinds.extend(planned.into_iter().map(|(kind, _)| kind));
        before = after;
    }
    assert_eq!(kinds.len(), EffectKind::WORDS.len(), "only {kinds:?} were tried");
}

#[test]
fn a_plan_counts_what_is_in_progress() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let proxy = start(Config::http().target(&a).add_listener("side", "http", "app", ""));
    assert_eq!(run_cli_on(&proxy, &["plan"]).expect_success(), "nothing would change\n");
    a.set(|it| it.hang = Some(HangPoint::Respond));
    let mut client = Client::connect(proxy.listener_addr("side"));
    client.send(get("/"));
    a.wait_requests(1);
    proxy.write_config(Config::http().target(&b).top_level("grace = '45s'"));
    let output = run_cli_on(&proxy, &["plan"]).expect_success();
    for line in [
        format!("pool app: target {a} removed"),
        "listener side drains 1 open connection; any left after 45s are closed".to_owned(),
        format!("pool app: {a} gets no new clients, and finishes 1 in flight"),
    ] {
        assert!(output.contains(&format!("\n  {line}\n")), "{output}");
    }
    assert_eq!(proxy.admin.listeners().len(), 2);
}

#[test]
fn plan_rejects_what_a_reload_would_reject() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.write_config(Config::http().target(&origin).bind([taken.local_addr().unwrap()]));
    assert_eq!(
        run_cli_on(&proxy, &["plan"]).expect_failure(1),
        run_cli_on(&proxy, &["reload"]).expect_failure(1)
    );
    let file = proxy.dir().join("new.toml");
    let plan = || run_cli_on(&proxy, &["plan", file.to_str().unwrap()]).expect_failure(78);
    assert!(plan().contains("no such file"));
    std::fs::write(&file, "\ngraec = '1s'").unwrap();
    assert!(plan().contains("new.toml:2:1"), "{}", plan());
}

#[test]
fn plan_detects_changed_secrets_in_the_same_files() {
    const HASH: &str = "$2b$05$UnAisJHRz2njGqqD2VYL/.a9Yzh76.8hKft.z6CZjFlPNcFAZ.rTS";
    let dir = TempDir::new();
    let origin = Origin::start("a");
    let text = |file: &str, letter: &str| match file {
        "users" => format!("{letter}:{HASH}\n"),
        _ => letter.repeat(40),
    };
    let files = [
        ("jwt", "listener web: jwt.secret changed"),
        ("own", "listener web: route path=/b: jwt.secret changed"),
        ("users", "listener web: route path=/a: basic_auth.users changed"),
        ("cookie", "pool app: affinity.secret changed"),
        ("token", "pool found: discover.token changed"),
        ("password", "pool cache: health.password changed"),
    ];
    let [jwt, own, users, cookie, token, password] =
        files.map(|(file, _)| dir.write(file, &text(file, "a")));
    let proxy = start(
        Config::http()
            .target(&origin)
            .listener(format!("jwt.secret.file = {jwt:?}"))
            .pool(format!("affinity = {{ by = 'cookie', secret.file = {cookie:?} }}"))
            .append(format!(
                "[[listener.web.route]]\nwhen.path = '/a'\npool = 'app'\nbasic_auth.users = {users:?}"
            ))
            .append(format!(
                "[[listener.web.route]]\nwhen.path = '/b'\npool = 'app'\njwt.secret.file = {own:?}"
            ))
            .append(format!("[pool.found]\ndiscover = {{ http = 'http://{origin}/', token.file = {token:?} }}"))
            .append(format!(
                "[pool.cache]\ntargets = []\nhealth = {{ check = 'redis', password.file = {password:?} }}"
            )),
    );
    for (file, message) in files {
        dir.write(file, &text(file, "b"));
        assert!(run_cli_on(&proxy, &["plan"]).expect_success().contains(message), "{message}");
        assert_eq!(proxy.admin.reload().changes, [message]);
    }
    assert!(proxy.admin.reload().changes.is_empty());
}

#[test]
fn plan_rejects_a_sync_address_in_use_unless_it_is_its_own() {
    let dir = TempDir::new();
    let origin = Origin::start("a");
    let port = reserve_port();
    let secret = dir.write("secret", &"a".repeat(40));
    let config = |bind: std::net::SocketAddr| {
        let sync =
            format!("[sync]\nbind = '{bind}'\npeers = '127.0.0.1:1'\nsecret.file = {secret:?}");
        Config::http().target(&origin).append(sync)
    };
    let proxy = start(config(port.addr()));
    assert!(run_cli_on(&proxy, &["plan"]).expect_success().contains("nothing would change"));
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.write_config(config(taken.local_addr().unwrap()));
    assert_eq!(
        run_cli_on(&proxy, &["plan"]).expect_failure(1),
        run_cli_on(&proxy, &["reload"]).expect_failure(1)
    );
}

#[test]
fn renewed_discovery_ca_file_is_reported_and_used() {
    let list = r#"respond = { status = 200, body = '["10.0.0.1:1"]' }"#;
    let source = start(Config::http().without_default_pool().route("path = '/**'", list));
    let dir = TempDir::new();
    let old = TestCa::new("Old");
    let new = TestCa::new("New");
    let front = TlsTerminator::start(source.web(), &new.issue(&["127.0.0.1"]));
    let ca = dir.write("ca.pem", &old.pem());
    let proxy = start(
        Config::http().pool(format!("discover = {{ http = 'https://{front}/', ca = {ca:?} }}")),
    );
    proxy.admin.wait_event("the feed to be distrusted", |event| event.reason == "discovery-failed");
    dir.write("ca.pem", &new.pem());
    assert_eq!(proxy.admin.reload().changes, ["pool app: discover.ca renewed"]);
    wait_until("its target", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == 1);
}
