//! `docker.traefik_settings` has the same effect as those settings have in Traefik.

use std::fmt::Write as _;

use evenkeel_testkit::{Origin, need};

use super::{Pair, enabled};
use crate::differential::TestRequest;

/// Our keys for these settings.
pub(super) fn ours(settings: &[(&str, &str)]) -> String {
    let mut keys = "traefik_labels = true\ntraefik_forwarded_port = true\n".to_owned();
    for (key, value) in settings {
        let (key, value) = match value.strip_prefix("[{ url = ") {
            Some(url) => (format!("{key}[0].url"), url.trim_end_matches(" }]").to_owned()),
            None => ((*key).to_owned(), value.replace("', '", ",")),
        };
        let value = value.trim_matches(['[', ']', '\'']);

        match key.strip_prefix("http.middlewares.") {
            Some(key) => writeln!(keys, "traefik_middlewares.{key:?} = '{value}'").unwrap(),
            None => writeln!(keys, "traefik_settings.{key:?} = '{value}'").unwrap(),
        }
    }
    keys
}

/// Its static and its dynamic file.
pub(super) fn of_traefik(settings: &[(&str, &str)]) -> (String, String) {
    let lines = settings.iter().map(|(key, value)| format!("{key} = {value}\n"));
    lines.partition(|line| !line.starts_with("http."))
}

#[test]
#[ignore = "needs traefik"]
fn files_defaults_and_entry_points_work_as_in_traefik() {
    need!("traefik");
    let [nas, app] = ["nas", "app"].map(Origin::start);
    let servers = format!("[{{ url = 'http://{nas}/ignored' }}]");
    let pair = Pair::with_settings(&[
        ("providers.docker.defaultRule", "'Host(`{{ .Name | trimSuffix \"-shop\" }}.test`)'"),
        ("entryPoints.inner.http.middlewares", "['tag@file']"),
        ("http.middlewares.tag.headers.customResponseHeaders.x-tag", "'inner'"),
        ("http.middlewares.deny.ipAllowList.sourceRange", "['192.0.2.1', '192.0.2.2']"),
        ("http.routers.nas.rule", "'Host(`nas.test`)'"),
        ("http.routers.nas.service", "'nas'"),
        ("http.routers.admin.rule", "'Host(`nas.test`) && PathPrefix(`/admin`)'"),
        ("http.routers.admin.service", "'nas'"),
        ("http.routers.admin.middlewares", "['deny']"),
        ("http.routers.own.rule", "'Host(`own.test`)'"),
        ("http.routers.own.service", "'own'"),
        ("http.services.nas.loadBalancer.servers", &servers),
        ("http.services.own.loadBalancer.servers", &servers),
        ("http.services.own.loadBalancer.passHostHeader", "false"),
    ]);

    let labelled = |name, labels: &[&str]| {
        enabled(name, &app.to_string(), &Vec::from_iter(labels.iter().map(|one| (*one).to_owned())))
    };
    let mut of_compose = labelled("c1", &[]);
    of_compose["Labels"]["com.docker.compose.project"] = "shop".into();
    of_compose["Labels"]["com.docker.compose.service"] = "db_admin".into();
    let containers = [
        labelled("my_app", &[]),
        of_compose,
        labelled("guarded", &["routers.a.middlewares=deny@file"]),
        labelled("linked", &["routers.nas.rule=Host(`link.test`)", "routers.nas.service=nas@file"]),
    ];
    pair.load(1, &containers, &[]);

    for (host, path, expected) in [
        ("nas.test", "/", "200 nas"),
        ("nas.test", "/admin/x", "403 -"),
        ("own.test", "/", "200 nas"),
        ("link.test", "/", "200 nas"),
        ("my-app.test", "/", "200 app"),
        ("db-admin.test", "/", "200 app"),
        ("guarded.test", "/", "403 -"),
        ("linked.test", "/", "404 -"),
    ] {
        for addresses in pair.addresses {
            let [ours, theirs] = addresses.map(|address| {
                let response = TestRequest::get(host, path).send(address);
                let seen = nas
                    .journal()
                    .take()
                    .pop()
                    .map(|request| request.header("host").map(str::to_owned));
                (
                    format!("{} {}", response.status, response.origin()),
                    response.header("x-tag").map(str::to_owned),
                    seen,
                )
            });
            assert_eq!(ours, theirs, "{host}{path}");
            assert_eq!(ours.0, expected, "{host}{path}");
        }
    }
}
