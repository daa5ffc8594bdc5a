//! Labels that are not understood, and routes that outrank a guard, admit no request.

use evenkeel_testkit::{Client, Evenkeel, Origin, TempDir, WAIT_TIMEOUT, wait_until};

use super::labels::{config, labelled, outcome};
use super::{Daemon, Engine};
use crate::support::start;

const SHOP: &str = "E.shop.when.host=shop.test";
const ADMIN: &str = "E.admin.when.host=shop.test; E.admin.when.path=/admin/**";
const SHOP_ROUTER: &str = "T.shop.rule=Host(`shop.test`)";
const ADMIN_ROUTER: &str = "T.admin.rule=Host(`shop.test`) && PathPrefix(`/admin`)";
const FILE_GUARD: &str = "[pool.app]\ntargets = []\n[[listener.web.route]]\nname = 'office'\n\
    when.path = '/admin/**'\nallow = '10.0.0.0/8'\npool = 'app'\n";

struct Site {
    proxy: Evenkeel,
    _daemon: Daemon,
    _origins: [Origin; 2],
}

impl Site {
    /// Has the containers `web` and `admin`. In their labels, `E.`, `T.` and `M.` stand for the
    /// prefixes of our routes, and of Traefik's routers and middlewares.
    fn start(labels: [&str; 2], file: &str) -> Self {
        let origins = ["web", "admin"].map(Origin::start);
        let containers = [0, 1].map(|at| {
            let text = labels[at]
                .replace("E.", "evenkeel.route.")
                .replace("T.", "traefik.http.routers.")
                .replace("M.", "traefik.http.middlewares.");
            let all = ["traefik.enable=true"].into_iter().chain(text.split_terminator("; "));
            labelled(&origins[at], &all.collect::<Vec<_>>())
        });
        let daemon = Daemon::start(Engine::Docker, &containers);
        let proxy = start(config(&daemon, &format!("traefik_labels = true\n{file}")));
        Self { proxy, _daemon: daemon, _origins: origins }
    }

    #[track_caller]
    fn assert(&self, path: &str, expected: &str) -> &Self {
        let found = outcome(self.proxy.web(), &format!("shop.test{path}"));
        assert_eq!(found, expected, "{path}\n{}", self.proxy.stderr());
        self
    }

    #[track_caller]
    fn assert_closed(&self, logged: &str) -> &Self {
        self.assert("/admin/x", "route-invalid").assert("//%61dmin/x", "route-invalid");
        assert!(self.proxy.wait_stderr(logged, WAIT_TIMEOUT).is_some(), "{}", self.proxy.stderr());
        self
    }
}

fn own_guard_with(label: &str) -> Site {
    Site::start([SHOP, &format!("{ADMIN}; E.admin.allow=10.0.0.0/8; {label}")], "")
}

fn traefik_guard_with(labels: &str) -> Site {
    Site::start([SHOP_ROUTER, &format!("T.admin.middlewares=auth; {labels}")], "")
}

fn shop_router_with(label: &str) -> Site {
    Site::start([&format!("{SHOP_ROUTER}; {label}"), ""], "")
}

#[test]
fn an_invalid_order_or_rank_closes_a_guarded_route() {
    own_guard_with("E.admin.order=first").assert_closed("order").assert("/", "web");
    own_guard_with("E.admin.rank=-1").assert_closed("rank").assert("/", "web");
}

#[test]
fn an_invalid_listener_closes_a_guarded_route() {
    own_guard_with("E.admin.listener=wbe").assert_closed("wbe").assert("/", "web");
}

#[test]
fn an_invalid_condition_closes_what_the_others_match() {
    own_guard_with("E.admin.when.method=get").assert_closed("when.method").assert("/", "web");
    own_guard_with("E.admin.when.path=admin/**").assert_closed("when.path");
}

#[test]
fn an_unknown_label_closes_its_container() {
    for label in ["evenkeel.routes.admin.allow", "evenkeel.allow", "evenkel.route.admin.allow"] {
        let site = Site::start([SHOP, &format!("{ADMIN}; {label}=10.0.0.0/8")], "");
        site.assert_closed(label).assert("/", "web");
    }
}

#[test]
fn a_guard_for_a_misspelt_route_closes_its_container() {
    Site::start([&format!("{SHOP}; E.shpo.allow=10.0.0.0/8"), ""], "").assert_closed("shpo");
    shop_router_with("T.shpo.middlewares=auth").assert_closed("shpo");
}

#[test]
fn no_container_outranks_a_guard_of_the_file() {
    for labels in
        [SHOP, SHOP_ROUTER, &format!("{SHOP}; E.shop.order=1"), &format!("{SHOP}; {ADMIN}")]
    {
        Site::start([labels, ""], FILE_GUARD).assert_closed("office").assert("/", "web");
    }
}

#[test]
fn a_guard_that_takes_effect_and_a_default_route_close_nothing() {
    Site::start([SHOP, ""], &format!("{FILE_GUARD}order = 1")).assert("/admin", "address-denied");
    let repeated = format!("{ADMIN}; E.admin.allow=10.0.0.0/8");
    Site::start([SHOP, &repeated], FILE_GUARD).assert("/admin", "address-denied");
    Site::start([SHOP, ""], "[[listener.web.route]]\nrespond.status = 403").assert("/", "web");
    own_guard_with("E.login.when.host=shop.test; E.login.when.path=/admin/login")
        .assert("/admin/login", "admin");
}

#[test]
fn a_middleware_on_the_service_closes_its_routers() {
    shop_router_with("traefik.http.services.shop.middlewares=auth").assert_closed("of a service");
}

#[test]
fn router_names_ignore_case() {
    shop_router_with("T.Shop.middlewares=auth").assert_closed("middlewares");
}

#[test]
fn a_misspelt_label_of_traefik_closes_its_container() {
    shop_router_with("T.shop.middleware=auth").assert_closed("routers.shop.middleware");
    shop_router_with("T.shop.priority=high").assert_closed("routers.shop.priority");
}

#[test]
fn a_guarded_router_wins_by_priority() {
    let site = traefik_guard_with("T.admin.rule=PathPrefix(`/a`); T.admin.priority=99");
    site.assert_closed("without the guard").assert("/", "web");
    traefik_guard_with("T.admin.rule=PathPrefix(`/admin`); T.admin.priority=1")
        .assert("/admin", "web");
}

#[test]
fn a_guarded_router_for_all_requests_keeps_its_priority_in_a_closed_container() {
    traefik_guard_with("T.admin.rule=PathPrefix(`/`); T.admin.priority=99; T.typo.middlewares=a")
        .assert_closed("typo");
    traefik_guard_with("T.admin.rule=PathPrefix(`/`); T.admin.priority=1; T.typo.middlewares=a")
        .assert("/", "web");
}

#[test]
fn a_guarded_router_wins_by_a_longer_rule() {
    for rule in ["PathPrefix(`/admin`)", "PathRegexp(`^/admin`)"] {
        let site = traefik_guard_with(&format!("T.admin.rule={rule}"));
        site.assert_closed("without the guard").assert("/", "web");
    }
}

#[test]
fn a_guarded_router_on_an_unknown_entry_point_closes_the_routers_that_share_it() {
    let labels = format!("{ADMIN_ROUTER}; T.admin.middlewares=auth; T.admin.entrypoints=public");
    shop_router_with(&labels).assert_closed("without the guard").assert("/", "web");
    shop_router_with(&format!("{labels}; T.shop.entrypoints=web")).assert("/admin", "web");
}

#[test]
fn a_guard_counts_unless_its_container_is_disabled() {
    let site = traefik_guard_with(&format!("{ADMIN_ROUTER}; traefik.enable=ture"));
    site.assert_closed("traefik.enable").assert("/", "web");
}

#[test]
fn a_middleware_without_an_equivalent_closes_its_router() {
    let allow = "M.a.ipallowlist.sourcerange=127.0.0.1";
    for (labels, logged) in [
        ("M.b.digestauth.users=a", "the type `digestauth`"),
        ("M.b.headers.framedenny=true", "framedenny"),
        ("M.b.headers.allowedhosts=a", "the option `allowedhosts`"),
        ("M.b.headers.customrequestheaders.te=a", "cannot be changed"),
        ("M.b.ipallowlist.sourcerange=::/0", "a second `allow`"),
        ("M.b.compress=true; M.a.ipallowlist.ipstrategy.depth=1", "`ipstrategy.depth`"),
        ("M.b.compress=true; M.b.retry.attempts=1", "exactly one type"),
        ("M.b.chain.middlewares=b", "recursive"),
        ("M.b.basicauth.usersfile=users", "cannot name a file"),
        ("M.b.basicauth.users=a:plain", "cannot read the users"),
    ] {
        traefik_guard_with(&format!(
            "{ADMIN_ROUTER}; M.auth.chain.middlewares=a,b; {allow}; {labels}"
        ))
        .assert_closed(logged)
        .assert("/", "web");
    }
}

#[test]
fn an_order_that_changes_what_a_guard_sees_closes_its_router() {
    let service = Origin::start("service");
    let forward = format!("forwardauth.address=http://{service}");
    for [first, second] in [
        ["stripprefix.prefixes=/admin", &forward],
        ["headers.customrequestheaders.x-forwarded-uri=/", &forward],
        [&forward, "headers.customrequestheaders.x-original-url=/"],
        ["headers.customrequestheaders.authorization=", "basicauth.users=a:"],
        ["addprefix.prefix=/a", "redirectscheme.scheme=https"],
    ] {
        shop_router_with(&format!("T.shop.middlewares=a,b; M.a.{first}; M.b.{second}"))
            .assert_closed("fixed order");
    }
}

#[test]
fn containers_must_agree_about_a_middleware() {
    let shop = format!("{SHOP_ROUTER}; T.shop.middlewares=a; M.a.ipallowlist.sourcerange=::1");
    Site::start([&shop, "M.a.compress=true"], "").assert_closed("differently");
}

#[test]
fn only_the_file_names_an_authentication_service_that_is_no_container() {
    let service = Origin::start("service");
    let address = |host| format!("http://{service}").replace("127.0.0.1", host);
    let labels = |host| {
        format!("{SHOP_ROUTER}; T.shop.middlewares=a; M.a.forwardauth.address={}", address(host))
    };
    Site::start([&labels("localhost"), ""], "").assert_closed("no healthy container");
    assert_eq!(service.journal().len(), 0);

    Site::start([&labels("admin"), ""], "").assert("/", "web");
    let file = format!("traefik_middlewares.'a@docker.forwardauth.address' = 'http://{service}'");
    Site::start([&labels("localhost"), ""], &file).assert("/", "web");
    assert_eq!(service.journal().len(), 2);
}

#[test]
fn a_priority_takes_no_requests_from_a_guard_of_the_file() {
    let guarded =
        format!("{ADMIN_ROUTER}; T.admin.middlewares=a; M.a.ipallowlist.sourcerange=10.0.0.0/8");
    let site = Site::start([&format!("{SHOP_ROUTER}; T.shop.priority=99"), &guarded], FILE_GUARD);
    site.assert_closed("office").assert("/", "web");
}

#[test]
fn equal_priorities_close_only_the_requests_of_both_routers() {
    let guard = "T.admin.rule=PathRegexp(`admin`); T.admin.priority=5; T.admin.middlewares=a";
    let guard = format!("{guard}; M.a.ipallowlist.sourcerange=127.0.0.1");
    let site = Site::start(["T.shop.rule=PathPrefix(`/admin/`); T.shop.priority=5", &guard], "");
    site.assert_closed("without the guard").assert("/my/admin", "admin");
}

#[test]
fn a_label_can_name_a_login_of_the_file_and_follows_its_users() {
    let dir = TempDir::new();
    dir.write("users", "anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=");
    let file = dir.expand("[login.team]\nusers = '{dir}/users'\n");
    let with = |label: &str| Site::start([SHOP, &format!("{ADMIN}; E.admin.{label}")], &file);

    with("login.provider=other").assert_closed("there is no login provider");
    with("login.hashes.eve={SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=")
        .assert_closed("cannot have the users");

    let site = with("login.provider=team");
    site.assert("/admin/x", "login-required").assert("/", "web");
    let as_anna = || {
        let mut client = Client::connect(site.proxy.web());
        client.send("GET /admin/x HTTP/1.1\r\nhost: shop.test\r\n");
        client.send("authorization: Basic YW5uYTpzZWNyZXQ=\r\n\r\n");
        client.response("GET").status
    };
    assert_eq!(as_anna(), 200);

    dir.write("users", "# nobody\n");
    wait_until("the removal", WAIT_TIMEOUT, || as_anna() == 401);
}
