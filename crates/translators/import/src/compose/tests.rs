//! Compose projects in memory.

use super::ComposeImport;
use crate::statement::{Source, Status};

/// Paths and texts.
struct Files<'f>(&'f [(&'f str, &'f str)]);

impl Source for Files<'_> {
    fn files(&self, pattern: &str) -> Result<Vec<(String, String)>, Box<dyn std::error::Error>> {
        let found = self.0.iter().filter(|(path, _)| {
            *path == pattern.trim_start_matches("/srv/").trim_start_matches("./")
        });
        Ok(found.map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect())
    }

    fn absolute(&self, path: &str) -> String {
        format!("/srv/{path}")
    }

    fn is_folder(&self, path: &str) -> bool {
        self.0.iter().any(|(file, _)| file.starts_with(&format!("{path}/")))
    }

    fn names_in(&self, folder: &str) -> Option<Vec<String>> {
        let inner =
            self.0.iter().filter_map(|(path, _)| path.strip_prefix(folder)?.strip_prefix('/'));
        let names: Vec<_> = inner.map(|rest| rest.split('/').next().unwrap().to_owned()).collect();
        Some(names).filter(|names| !names.is_empty())
    }

    fn env(&self, _: &str) -> Option<String> {
        None
    }
}

fn import(files: &[(&str, &str)]) -> ComposeImport {
    ComposeImport::read(&["compose.yaml"], &Files(files)).unwrap()
}

fn decisions(import: &ComposeImport) -> Vec<String> {
    let notes = import.translation.notes.iter().filter(|note| note.status.needs_decision());
    notes.map(|note| format!("{}: {}", note.quote, note.why)).collect()
}

#[track_caller]
fn assert_has(import: &ComposeImport, parts: &[&str]) {
    let toml = &import.translation.brief_toml;
    for part in parts {
        assert!(toml.contains(part), "{part}\n{toml}");
    }
}

#[test]
fn included_extended_and_overriding_files_are_read() {
    let import = import(&[
        (
            "compose.yaml",
            "include: [a/c.yml]\nservices:\n top: { labels: [traefik.x=1, traefik.y=1] }",
        ),
        ("compose.override.yaml", "services:\n top: { labels: { traefik.y: 2 } }"),
        (".env", "OUTER=outer"),
        ("a/.env", "OUTER=inner\nINNER=inner"),
        (
            "a/c.yml",
            "services:\n app: { extends: { file: base.yml, service: base }, label_file: l }",
        ),
        (
            "a/base.yml",
            "services:\n base: { labels: [traefik.a=$OUTER, traefik.b=$INNER, other=$NONE] }",
        ),
        ("a/l", "traefik.c=file"),
    ]);
    assert_eq!(decisions(&import), [""; 0]);

    let labels = |at: usize, names: &str| -> Vec<_> {
        let labels = &import.containers[at]["Labels"];
        names.split(' ').map(|name| labels[format!("traefik.{name}")].as_str().unwrap()).collect()
    };
    assert_eq!(labels(0, "a b c"), ["outer", "inner", "file"]);
    assert_eq!(labels(1, "x y"), ["1", "2"]);
}

#[test]
fn a_missing_file_or_a_cycle_is_an_error() {
    for (text, why) in [
        ("include: [other.yaml]", "no such file"),
        ("include: [compose.yaml]", "include itself"),
        ("services:\n a: { extends: b }\n b: { extends: a }", "include itself"),
        ("services:\n a: { extends: b }", "no service \"b\""),
    ] {
        let error = ComposeImport::read(&["compose.yaml"], &Files(&[("compose.yaml", text)]));
        assert!(error.unwrap_err().to_string().contains(why), "{text}");
    }
}

const TRAEFIK: &str = "
services:
  proxy:
    image: traefik:v3
    command: [--entrypoints.ignored.address=:1]
    environment: [DOMAIN=example.com, CF_DNS_API_TOKEN=$SECRET]
    volumes: [./traefik.yml:/etc/traefik/traefik.yml, ./rules:/rules]
";
const STATIC: &str = "
entryPoints:
  web: { address: ':80', http: { redirections: { entryPoint: { to: tls } } } }
  tls: { address: ':8443', asDefault: true, http: { tls: { certResolver: b }, middlewares: [a@file] } }
providers:
  docker: { exposedByDefault: false, defaultRule: 'Host(`{{ .Name }}.test`)' }
  file: { directory: /rules }
certificatesResolvers:
  a: { acme: { caServer: 'https://staging.test' } }
  b: { acme: { email: me@example.com, dnsChallenge: { provider: cloudflare } } }
log: { level: DEBUG }
";
const RULES: &str = "
http:
  # {{ range }}
  routers:
    nas:
      rule: Host(`nas.{{ env \"DOMAIN\" }}`)
      service: nas
  services:
    nas: { loadBalancer: { servers: [{ url: 'http://10.0.0.2' }] } }
  middlewares:
    a: { compress: {} }
";

#[test]
fn the_settings_of_traefik_become_a_configuration() {
    let import =
        import(&[("compose.yaml", TRAEFIK), ("traefik.yml", STATIC), ("rules/a.yml", RULES)]);
    assert_eq!(decisions(&import), [""; 0]);
    assert_has(
        &import,
        &[
            "\"http.routers.nas.rule\" = \"Host(`nas.example.com`)\"",
            "\"http.services.nas.loadBalancer.servers[0].url\" = \"http://10.0.0.2\"",
            "\"providers.docker.defaultRule\" = \"Host(`{{ .Name }}.test`)\"",
            "\"entryPoints.tls.http.middlewares\" = \"a@file\"",
            "\"a.compress\" = \"true\"",
            "redirect.to = \"https://{host}:8443{path}{query}\"",
            "issuer.letsencrypt.dns.token.env = \"CF_DNS_API_TOKEN\"",
        ],
    );

    let toml = &import.translation.brief_toml;
    assert!(!toml.contains("ignored") && !toml.contains("staging") && !toml.contains("exposed"));
    assert!(!import.toml_without_secrets.contains("token"));
}

/// The usual files, with one text replaced in each.
fn changed(from: &str, to: &str) -> ComposeImport {
    let [compose, main, rules] = [TRAEFIK, STATIC, RULES].map(|text| text.replace(from, to));
    import(&[("compose.yaml", &compose), ("traefik.yml", &main), ("rules/a.yml", &rules)])
}

#[test]
fn what_is_not_translated_needs_a_decision() {
    for (from, to, why) in [
        ("cloudflare", "route53", "no client for this DNS provider"),
        ("\"DOMAIN\"", "\"OTHER\"", "OTHER is not set"),
        ("http:\n  #", "udp: { routers: { a: { service: b } } }\nhttp:\n  #", "TCP and UDP"),
        ("volumes:", "ports: ['80:80', '127.0.0.1:8443:8443']\n    volumes:", "does not publish"),
        (
            "http:\n  #",
            "tls: { options: { a: { minVersion: VersionTLS13 } } }\nhttp:\n  #",
            "min_version",
        ),
    ] {
        let import = changed(from, to);
        assert!(decisions(&import).concat().contains(why), "{to}: {:?}", decisions(&import));
        assert!(!import.translation.brief_toml.contains("403"), "{to}");
    }
}

#[test]
fn an_entry_point_rejects_the_escapes_that_it_does_not_allow() {
    let options =
        "{ allowEncodedSlash: false, allowEncodedHash: false, allowEncodedPercent: true }";
    let import = changed("middlewares: [a@file]", &format!("encodedCharacters: {options}"));

    assert_eq!(decisions(&import), [""; 0]);
    assert_has(&import, &["%2F", "%23", "respond.status = 400"]);
    assert!(!import.translation.brief_toml.contains("%25"));
}

#[test]
fn a_value_that_check_would_reject_fails_the_import_at_its_setting() {
    let compose = "services: { t: { image: traefik, command: ['--providers.docker', \
                   '--entrypoints.web.address=:80', '--entrypoints.web.forwardedHeaders.trustedIPs=<net>'] } }";
    let error = ComposeImport::read(&["f"], &Files(&[("f", compose)])).unwrap_err().to_string();
    assert!(
        error.contains("trustedips") && error.contains("\"<net>\" is not a network"),
        "{error}"
    );
}

#[test]
fn labels_that_traefik_would_not_read_are_not_served() {
    let compose = "services: { t: { image: traefik, labels: ['traefik.http.routers.a.rule=Host(`a`)'], \
                   command: ['--entrypoints.web.address=:80', '--providers.file.watch'] } }";
    assert_has(&import(&[("compose.yaml", compose)]), &["order = 1\nrespond.status = 403"]);

    let compose = "services: { t: { image: traefik, command: ['--entrypoints.web.address=:80', \
                   '--providers.file.watch', '--entrypoints.web.http.middlewares=a@docker'] } }";
    assert_has(&import(&[("compose.yaml", compose)]), &["order = 1\nrespond.status = 403"]);
}

/// Entry points for HTTPS, SSH and DNS, with a dynamic file and the labels of the container `app`.
fn with_streams(rules: &str, labels: &str) -> ComposeImport {
    let compose = format!(
        "services:
  app: {{ labels: [{labels}] }}
  traefik:
    image: traefik
    volumes: ['./rules.yml:/rules.yml']
    command: [--providers.docker, --providers.file.filename=/rules.yml, --entrypoints.websecure.address=:443,
              --entrypoints.ssh.address=:22, --entrypoints.dns.address=:53/udp]"
    );
    import(&[("compose.yaml", &compose), ("rules.yml", rules)])
}

#[test]
fn a_router_for_a_whole_entry_point_becomes_a_listener() {
    let import = with_streams(
        "tcp: { routers: { git: { entryPoints: [ssh], rule: 'HostSNI(`*`)', service: git } },
                services: { git: { loadBalancer: { servers: [{ address: 'nas:2222' }] } } } }",
        "traefik.udp.routers.dns.entrypoints=dns, traefik.udp.services.a.loadbalancer.server.port=5353",
    );

    assert_eq!(decisions(&import), [""; 0]);
    assert_has(&import, &["\":22\"\nprotocol = \"tcp\"\npool = \"git\"", "[\"nas:2222\"]"]);
    assert_has(&import, &["\":53\"\nprotocol = \"udp\"\npool = \"dns\"", "[\"app:5353\"]"]);
    assert!(!import.containers[0].to_string().contains("udp."));
}

#[test]
fn any_other_tcp_router_closes_the_requests_that_it_would_take() {
    let labels = |more: &str| {
        format!(
            "'traefik.tcp.routers.a.rule=HostSNI(`{more}, traefik.tcp.services.a.loadbalancer.server.port=1"
        )
    };

    let passing =
        with_streams("", &labels("a.test`)', traefik.tcp.routers.a.tls.passthrough=true"));
    assert_has(&passing, &["order = 1\nwhen = { host = \"a.test\" }\nrespond.status = 403"]);

    let guarded =
        "*`)', traefik.tcp.routers.a.entrypoints=ssh, traefik.tcp.routers.a.middlewares=m";
    let guarded = with_streams("", &labels(guarded));
    assert_has(&guarded, &["[[listener.ssh.route]]\norder = 1\nrespond.status = 403"]);

    let disabled = "*`)', traefik.tcp.routers.a.entrypoints=ssh, traefik.enable=false";
    for import in [passing, guarded, with_streams("", &labels(disabled))] {
        assert!(!import.translation.brief_toml.contains("app:1"));
    }
}

#[test]
fn a_tcp_router_that_traefik_would_drop_gets_no_listener() {
    let router = "'traefik.tcp.routers.a.rule=HostSNI(`*`)', traefik.tcp.routers.a.entrypoints=ssh";
    let port = "traefik.tcp.services.s.loadbalancer.server.port";
    assert_has(&with_streams("", &format!("{router}, {port}=1, traefik.enable=1")), &["app:1"]);

    for labels in [
        format!("{port}=1, traefik.tcp.router.a.middlewares=lan"),
        format!("{port}=1, traefik.tcp.routers.a.service=S"),
        format!("{port}=1x"),
    ] {
        let import = with_streams("", &format!("{router}, {labels}"));
        assert!(!decisions(&import).is_empty(), "{labels}");
        for toml in [&import.translation.brief_toml, &import.toml_without_secrets] {
            assert!(!toml.contains("[\"app:1"), "{labels}");
        }
    }
}

#[test]
fn entry_points_for_tcp_alone_get_no_further_listeners() {
    let compose = "services: { t: { image: traefik, command: [--providers.docker, '--entrypoints.db.address=:5432'], \
        labels: ['traefik.tcp.routers.a.rule=HostSNI(`*`)', traefik.tcp.routers.a.entrypoints=db, \
                 traefik.tcp.services.a.loadbalancer.server.port=1] } }";
    let import = import(&[("compose.yaml", compose)]);

    assert!(!decisions(&import).is_empty());
    assert!(!import.translation.brief_toml.contains(":80"));
}

#[test]
fn a_file_that_traefik_rejects_closes_every_listener() {
    for rules in ["http: {}", "http: { routers: }", "tls: { options: { default: } }"] {
        assert!(decisions(&with_streams(rules, "")).concat().contains("empty section"), "{rules}");
    }
    for rules in ["http:", "tls: { options: { default: {} } }"] {
        assert_eq!(decisions(&with_streams(rules, "")), [""; 0], "{rules}");
    }
}

#[test]
fn what_may_be_a_guard_closes_every_listener() {
    for (from, to, why) in [
        ("exposedByDefault: false", "constraints: 'Label(`a`, `b`)'", "all containers"),
        ("/rules }", "/elsewhere }", "files cannot be read"),
        ("log:", "unknown:", "not understood"),
        ("entryPoints:", "entryPoints:\n  lan: { address: ':$PORT' }", "address is not set"),
        ("service: nas", "middleware: [a]", "not understood"),
        ("  # {{ range }}", "  {{ range }}", "`{{ range … }}` is not supported"),
    ] {
        let import = changed(from, to);
        assert!(decisions(&import).concat().contains(why), "{to}: {:?}", decisions(&import));
        assert_eq!(
            import.translation.brief_toml.matches("respond.status = 403").count(),
            2,
            "{to}"
        );
    }
}

#[test]
fn the_files_are_those_that_traefik_reads_and_the_first_definition_wins() {
    let office =
        |network| format!("http.middlewares.'the.office'.ipAllowList.sourceRange = ['{network}']");
    let import = import(&[
        ("compose.yaml", TRAEFIK),
        ("traefik.yml", STATIC),
        ("rules/b.toml", &office("0.0.0.0/0")),
        ("rules/a/b/c/.hidden.TOML", &office("10.0.0.0/8")),
        ("rules/notes.txt", "{{"),
    ]);
    assert_eq!(decisions(&import), [""; 0]);
    assert_has(&import, &["\"the%2Eoffice.ipAllowList.sourceRange\" = \"10.0.0.0/8\""]);
}

#[test]
fn settings_are_found_in_every_place_that_compose_offers() {
    let main = "
services:
  proxy:
    build: .
    entrypoint: traefik --entrypoints.own.address :81 --entrypoints.own.forwardedHeaders.insecure=0
      --entrypoints.own.http.middlewares[0]=a@file --entrypoints.own.http.middlewares=b@file
";
    let second = "
services:
  proxy: { command: [--providers.file.filename=/rules.yml], configs: [{ source: a, target: /rules.yml }] }
configs: { a: { content: 'http: { middlewares: { a: { plugin: { b: { key: secret } } } } }' } }
";
    for (name, variables) in
        [("docker-compose.override.yml", ""), ("b.yml", "COMPOSE_FILE=compose.yaml:b.yml")]
    {
        let import = import(&[("compose.yaml", main), (name, second), (".env", variables)]);
        assert_has(&import, &["[listener.own]\nbind = \":81\"", "\"a.plugin\" = \"true\""]);

        assert_has(&import, &["\"a@file,b@file\""]);

        let toml = &import.translation.toml;
        assert!(!toml.contains("secret") && !toml.contains("trust_forwarded"), "{toml}");
    }
}

#[test]
fn the_default_tls_options_apply_to_the_listeners() {
    let options = "tls: { options: { default: { minVersion: VersionTLS13, sniStrict: true } } }";
    let import = changed("http:\n  #", &format!("{options}\nhttp:\n  #"));
    assert_eq!(decisions(&import), [""; 0]);
    assert_has(&import, &["tls.min_version = \"1.3\"", "tls.reject_unknown_names = true"]);
}

#[test]
fn an_entry_point_that_asks_for_client_certificates_rejects_its_requests() {
    let main = STATIC.replace("certResolver: b", "options: strict@file");
    for (options, is_closed) in
        [("{ minVersion: VersionTLS12 }", false), ("{ clientAuth: { caFiles: [ca.pem] } }", true)]
    {
        let rules = format!("{RULES}tls: {{ options: {{ strict: {options} }} }}");
        let import =
            import(&[("compose.yaml", TRAEFIK), ("traefik.yml", &main), ("rules/a.yml", &rules)]);

        assert_eq!(import.translation.notes[0].status == Status::Closed, is_closed);
        assert_eq!(import.translation.brief_toml.contains("respond.status = 403"), is_closed);
    }
}

#[test]
fn an_entry_point_has_tls_if_all_its_routers_have() {
    let main = STATIC.replace("entryPoints:", "entryPoints:\n  own: { address: ':9999' }");
    for (tls, expected) in [("tls: {}", true), ("priority: 1", false)] {
        let router = format!("service: nas\n      entryPoints: [own]\n      {tls}");
        let rules = RULES.replace("service: nas", &router);
        let import =
            import(&[("compose.yaml", TRAEFIK), ("traefik.yml", &main), ("rules/a.yml", &rules)]);

        let with_tls = "bind = \":9999\"\nprotocol = \"http\"\ntls.automatic = true";
        assert_eq!(import.translation.brief_toml.contains(with_tls), expected, "{tls}");
    }
}

#[test]
fn a_wildcard_stays_a_wildcard() {
    let domains = "certResolver: b, domains: [{ main: example.org, sans: ['*.example.org'] }]";
    let expected = r#"tls.automatic.names = ["*.example.org", "example.org", "nas.example.com"]"#;
    assert_has(&changed("certResolver: b", domains), &[expected]);

    let covered = changed("certResolver: b", &domains.replace(".org", ".com"));
    assert_has(&covered, &[r#"names = ["*.example.com", "example.com"]"#]);

    let pattern = changed("rule: Host(", "tls: {}\n      rule: HostRegexp(");
    assert!(decisions(&pattern).concat().contains("get no certificate"));
}

#[test]
fn the_folder_of_the_project_can_be_mounted() {
    let import = changed("./traefik.yml:/etc/traefik/traefik.yml", ".:/etc/traefik");
    assert_eq!(decisions(&import), [""; 0]);
    assert_has(&import, &["[listener.tls]"]);
}

#[test]
fn a_passthrough_router_for_a_public_host_closes_only_that_host() {
    for resolver in ["--certificatesresolvers.le.acme.tlschallenge=true", ""] {
        let compose = format!(
            "services:
  traefik:
    image: traefik:v3
    command: --providers.docker --entrypoints.websecure.address=:443 {resolver}
  shop:
    labels:
      - traefik.http.routers.shop.rule=Host(`shop.example.org`)
      - traefik.http.routers.shop.tls.certresolver=le
  vault:
    labels:
      - traefik.tcp.routers.vault.rule=HostSNI(`vault.example.org`)
      - traefik.tcp.routers.vault.tls.passthrough=true"
        );
        let import = import(&[("compose.yaml", &compose)]);

        assert_has(&import, &["host = \"vault.example.org\" }\nrespond.status = 403"]);
        assert_eq!(import.translation.toml.contains("accept_terms"), !resolver.is_empty());
    }
}
