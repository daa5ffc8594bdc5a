//! `evenkeel import compose`.

use evenkeel_testkit::TempDir;

use crate::support::run_in;

const FILE: &str = "
x-common: &common
  traefik.enable: true
services:
  login:
    labels:
      <<: *common
      traefik.http.middlewares.sso.forwardauth.address: http://login:9091/verify
      traefik.http.middlewares.spare.retry.attempts: 2
  shop:
    ports: !reset []
    labels:
      - traefik.enable=true
      - traefik.http.routers.$SHOP_NAME.rule=Host(`${SHOP_HOST:-${SHOP_NAME}.example.com}`)
      - traefik.http.routers.shop.entrypoints=websecure
      - traefik.http.routers.shop.middlewares=tag,sso${SHOP_EXTRA:+,auth@file}
      - traefik.http.middlewares.tag.headers.customresponseheaders.x-price=$$5
";

#[track_caller]
fn assert_report(file: &str, variables: &str, succeeds: bool, parts: &[&str]) {
    let dir = TempDir::new();
    dir.write("compose.yaml", file);
    dir.write(".env", variables);

    let (is_success, report) = run_in(dir.path(), &["import", "compose", "compose.yaml"]);
    assert_eq!(is_success, succeeds, "{report}");
    for part in parts {
        assert!(report.contains(part), "{part}\n{report}");
    }
}

#[test]
fn the_report_shows_what_labels_become() {
    let parts = [
        "label traefik.http.middlewares.sso.forwardauth.address",
        "route on websecure: host=shop.example.com",
        "path = \"/verify\"",
        "x-price = \"$$5\"",
        "differs: clients get all cookies",
        "spare.retry.attempts is used by no router",
    ];
    assert_report(FILE, "\u{feff}export SHOP_NAME='shop' # a comment\r\n", true, &parts);
}

#[test]
fn the_options_of_a_service_give_a_valid_pool() {
    for options in [
        "sticky.cookie.samesite=None sticky.cookie.domain=.example.com sticky.cookie.maxage=60",
        "healthcheck.path=up healthcheck.method=HEAD healthcheck.hostname=a healthcheck.port=81",
        "healthcheck.mode=grpc server.scheme=h2c healthcheck.interval=1m30s strategy=p2c",
        "healthcheck.unhealthyinterval=1s healthcheck.scheme=http",
    ] {
        let label = |option| format!("      - traefik.http.services.s.loadbalancer.{option}\n");
        let labels: String = options.split(' ').map(label).collect();
        assert_report(&format!("{FILE}{labels}"), "SHOP_NAME=shop", true, &["pool key"]);
    }
}

#[test]
fn what_would_not_be_served_as_before_fails() {
    let name = "SHOP_NAME=shop";
    assert_report(FILE, "", false, &["the variable SHOP_NAME is not set"]);
    assert_report(
        FILE,
        "SHOP_NAME=shop\nSHOP_EXTRA=1",
        false,
        &["closed: the middleware \"auth@file\""],
    );
    assert_report(
        &FILE.replace("websecure", "public"),
        name,
        false,
        &["entry points [\"public\"]"],
    );

    let elsewhere = FILE.replace("//login", "//db") + "  db: { networks: [back] }";
    assert_report(&elsewhere, name, false, &["no healthy container in a network"]);
    let proxy = "  proxy: { command: --entryPoints.websecure.address=:443 \
                 --entryPoints.websecure.http.tls --entryPoints.websecure.http.middlewares=a }";
    assert_report(&format!("{FILE}{proxy}"), name, false, &["closed: the middleware \"a@docker\""]);
    assert_report("services: [", "", false, &["cannot read the Compose file"]);
}

const PROXY: &str = "
  proxy:
    image: traefik:v3
    environment: [OFFICE]
    volumes: ['./traefik.yml:/etc/traefik/traefik.yml:ro', { source: ./rules, target: /rules }]
    labels:
      - traefik.enable=true
      - traefik.http.routers.api.rule=Host(`traefik.example.com`)
      - traefik.http.routers.api.service=api@internal
";

#[test]
fn the_settings_and_files_of_traefik_become_a_configuration() {
    let dir = TempDir::new();
    std::fs::create_dir(dir.path().join("rules")).unwrap();
    let secure = "      - traefik.http.services.s.loadbalancer.server.scheme=https";
    dir.write("compose.yaml", &format!("{FILE}{secure}{PROXY}"));
    dir.write(".env", "SHOP_NAME=shop\nSHOP_EXTRA=1\nOFFICE=10.0.0.0/8");
    dir.write(
        "traefik.yml",
        "providers: { docker: { exposedByDefault: false }, file: { directory: /rules } }\n\
         serversTransport: { insecureSkipVerify: true }\nentryPoints:\n  websecure: { address: ':8443', http: { tls: {} } }\n  \
         web: { address: ':8080', http: { redirections: { entryPoint: { to: websecure } } } }",
    );
    dir.write("rules/chain.toml", "http.middlewares.auth.chain.middlewares = ['office', 'small']");
    let rules = "http:\n  middlewares:\n    small: { compress: {} }\n    \
                 office: { ipAllowList: { sourceRange: ['{{ env \"OFFICE\" }}', 192.168.0.0/16] } }\n";
    dir.write("rules/rules.yml", rules);

    let (is_success, report) = run_in(dir.path(), &["import", "compose", "compose.yaml"]);
    assert!(is_success && !report.contains("exposed_by_default"), "{report}");
    for part in [
        "allow = [\"10.0.0.0/8\", \"192.168.0.0/16\"]",
        "bind = \":8443\"",
        "status = 308",
        "pool key tls.verify",
        "Traefik's own pages",
    ] {
        assert!(report.contains(part), "{part}\n{report}");
    }

    dir.write(
        "rules/rules.yml",
        &format!("{rules}  routers:\n    nas: {{ rule: 'Host(`a`)', service: nas }}"),
    );
    let (is_success, report) = run_in(dir.path(), &["import", "compose", "compose.yaml"]);
    assert!(!is_success && report.contains("closed: its service is not in"), "{report}");

    let service =
        "  services: { nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.9' }] } } }";
    let router = "  routers: { nas: { rule: 'Host(`a`)', service: nas, middlewares: [office] } }";
    dir.write("rules/rules.yml", &format!("{rules}{router}\n{service}"));
    let (is_success, report) = run_in(dir.path(), &["import", "compose", "compose.yaml"]);
    assert!(
        is_success
            && report.contains("#   route on websecure: host=a\n#     pool = \"docker-nas\""),
        "{report}"
    );

    // What it has printed can be saved as it is.
    let saved = report.split("\nchanged: ").next().unwrap();
    dir.write("evenkeel.toml", saved);
    let (is_success, printed) = run_in(dir.path(), &["check", "evenkeel.toml"]);
    assert!(is_success, "{printed}");
}

#[test]
fn what_has_no_effect_in_traefik_needs_no_decision() {
    let labels = "      - traefik.http.routers.typo.service=s\n      \
                  - traefik.http.middlewares.detect.contenttype=true\n";
    let file = format!("{FILE}{labels}").replace("=tag,", "=detect,tag,");
    assert_report(&file, "SHOP_NAME=shop", true, &["differs: it has no rule", "Content-Type"]);

    // A guard may have been meant for another router.
    let guarded = format!("{file}      - traefik.http.routers.typo.middlewares=sso\n");
    assert_report(&guarded, "SHOP_NAME=shop", false, &["closed: the router \"typo\""]);
}

#[test]
fn a_difference_that_ordinary_requests_show_needs_a_decision() {
    for option in ["passhostheader=false", "server.scheme=https", "serverstransport=own@file"] {
        let label = format!("      - traefik.http.services.s.loadbalancer.{option}\n");
        assert_report(&format!("{FILE}{label}"), "SHOP_NAME=shop", false, &["  required: "]);
    }
}

#[test]
fn a_redirect_of_one_path_keeps_its_router_on_tls() {
    let labels = [
        "routers.cloud.rule=Host(`cloud.example.com`)",
        "routers.cloud.entrypoints=web,websecure",
        "routers.cloud.middlewares=dav",
        "middlewares.dav.redirectregex.regex=https://(.*)/.well-known/(card|cal)dav",
        "middlewares.dav.redirectregex.replacement=https://$$1/remote.php/dav/",
        "routers.safe.rule=Host(`other.example.com`)",
        "routers.safe.tls=true",
    ];
    let labels = labels.map(|label| format!("      - traefik.http.{label}\n")).concat();
    let file = format!("services:\n  cloud:\n    labels:\n      - traefik.enable=true\n{labels}");
    assert_report(&file, "", true, &["route on websecure: host=cloud.example.com"]);
}

#[test]
fn projects_share_middlewares_and_have_their_own_variables() {
    let dir = TempDir::new();
    for (project, label) in [
        ("blog", "middlewares.office.ipallowlist.sourcerange=10.0.0.0/8"),
        ("shop", "routers.shop.middlewares=office"),
    ] {
        let rule = format!("routers.{project}.rule=Host(`$SITE`)");
        let labels = format!("[traefik.enable=true, traefik.http.{rule}, traefik.http.{label}]");
        std::fs::create_dir(dir.path().join(project)).unwrap();
        dir.write(
            &format!("{project}/compose.yaml"),
            &format!("services:\n app:\n  labels: {labels}"),
        );
        dir.write(&format!("{project}/.env"), &format!("SITE={project}.test"));
    }

    let (is_success, report) =
        run_in(dir.path(), &["import", "compose", "blog/compose.yaml", "shop/compose.yaml"]);
    assert!(is_success, "{report}");
    for part in ["host=blog.test", "shop of the container shop-app", "host=shop.test", "10.0.0.0/8"]
    {
        assert!(report.contains(part), "{part}\n{report}");
    }
}

/// Traefik with these arguments, and a router with these labels.
fn with_traefik(arguments: &str, labels: &str) -> String {
    format!(
        "services:
  traefik: {{ image: traefik, command: [--providers.docker, {arguments}] }}
  app: {{ labels: ['traefik.http.routers.a.rule=Host(`a.example.com`)', {labels}] }}"
    )
}

#[test]
fn an_address_rule_behind_a_trusted_proxy_is_closed() {
    let arguments = "--entrypoints.web.address=:80, --entrypoints.web.forwardedHeaders.insecure";
    for labels in [
        "traefik.http.routers.a.middlewares=m, traefik.http.middlewares.m.ipallowlist.sourcerange=10.0.0.0/8",
        "'traefik.http.routers.b.rule=ClientIP(`10.0.0.0/8`)'",
    ] {
        let parts = ["closed: ", "Traefik tests the address of a trusted proxy"];
        assert_report(&with_traefik(arguments, labels), "", false, &parts);
    }
}

#[test]
fn without_a_resolver_one_local_certificate_serves_all_hosts() {
    let file =
        with_traefik("--entrypoints.websecure.address=:443", "traefik.http.routers.a.tls=true");
    assert_report(&file, "", true, &["names = [\"localhost\"]", "issuers = [\"local\"]"]);
}

#[test]
fn a_missing_users_file_closes_only_the_routers_that_need_it() {
    let file = with_traefik(
        "--entrypoints.web.address=:80, --providers.file.filename=/compose.yaml",
        "'traefik.http.routers.b.rule=Host(`b`)', traefik.http.routers.b.middlewares=m@file",
    );
    let file = file
        .replace("image: traefik,", "image: traefik, volumes: ['./compose.yaml:/compose.yaml'],")
        + "\nhttp: { middlewares: { m: { basicAuth: { usersFile: /users } } } }";

    let parts =
        ["/users cannot be read", "route on web: host=a.example.com", "closed: the middleware"];
    assert_report(&file, "", false, &parts);
}
