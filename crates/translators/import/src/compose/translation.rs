//! Translates the settings that concern Docker and the routers, and gives all others a note.

use evenkeel_config::Docker;

use super::entry_points;
use super::routers::Router;
use super::settings::{Setting, Settings, implied};
use super::streams::Streams;
use crate::draft::DraftConfig;
use crate::statement::Status::{Changed, Closed, Missing, Required, Unneeded};
use crate::statement::{NoteRule, UNKNOWN_DIRECTIVE_NOTE};
use crate::table::{Key, NAME, Table};
use crate::values::list;

const REMARKS: &[NoteRule] = &[
    (
        Unneeded,
        "global*, log*, ocsp*, hostresolver*, tcpserverstransport*, ping*, pilot*, experimental*, core.*, configfile, providers.docker, \
         providers.docker.watch, providers.docker.allowemptyservices, providers.file*, \
         providers.providersthrottleduration, serverstransport.maxidleconnsperhost",
        "it tunes Traefik",
    ),
    (Unneeded, "api*", "Evenkeel has its own dashboard and API"),
    (Missing, "accesslog*", "see `access_log`"),
    (Missing, "metrics*", "the admin API has metrics; see docs/operations/monitoring.md"),
    (Missing, "tracing*", "see `[tracing]`"),
    (
        Closed,
        "providers.docker.constraints",
        "without it, all containers would be served; give the others `traefik.enable=false`",
    ),
    (Required, "providers.*", "only the providers for Docker and files are translated"),
    (Required, "serverstransport.*, http.serverstransports.*", "see docs/guides/tls-to-targets.md"),
    (Closed, "*", UNKNOWN_DIRECTIVE_NOTE),
];

pub(super) fn draft(
    settings: &Settings<'_>,
    routers: &[Router<'_>],
    streams: &mut Streams<'_>,
) -> DraftConfig {
    let mut draft = DraftConfig::default();
    let mut tables = Tables::default();
    tables.docker.set(key!("docker.traefik_labels"), true, &implied());
    tables.docker.set(key!("docker.traefik_forwarded_port"), true, &implied());

    if let Some(provider) = settings.docker_provider()
        && settings.exposes_by_default()
    {
        tables.docker.set(key!("docker.traefik_exposed_by_default"), true, &provider.line);
    }

    note_missing_provider(settings, routers);

    for setting in &settings.all {
        if !tables.add(setting, settings) {
            setting.line.remark(REMARKS);
        }
    }
    if !tables.unverified.is_empty() {
        tables.docker.set(key!("docker.traefik_skip_verify"), list(&tables.unverified), &implied());
    }

    draft.top = tables.docker;
    entry_points::add(settings, routers, streams, &mut tables.settings, &mut draft);
    draft.sections = vec![
        (key!("docker.traefik_middlewares"), tables.middlewares),
        (key!("docker.traefik_settings"), tables.settings),
    ];
    draft
}

fn note_missing_provider(settings: &Settings<'_>, routers: &[Router<'_>]) {
    let Some(other) = settings.below("providers.").next() else { return };
    if settings.docker_provider().is_some() {
        return;
    }

    let uses_labels = routers.iter().any(|router| router.container.is_some())
        || settings.all.iter().any(|setting| setting.value.contains("@docker"));
    if uses_labels {
        let why = "with only this provider, Traefik reads no labels, but Evenkeel would; remove the \
                   labels, or enable `providers.docker`";
        other.line.note(Closed, why);
    } else {
        other.line.note(Changed, "Evenkeel serves these routers only with Docker");
    }
}

/// The `usersFile` of a middleware, if that cannot be read.
fn unreadable_users<'s>(middleware: &str, settings: &'s Settings<'_>) -> Option<&'s Setting> {
    let key = format!("http.middlewares.{middleware}.basicauth.usersfile");
    settings.get(&key).filter(|file| settings.files.read(&file.value).is_none())
}

#[derive(Default)]
struct Tables {
    docker: Table,
    middlewares: Table,
    settings: Table,
    /// The transports that verify no certificates.
    unverified: Vec<String>,
}

impl Tables {
    /// Returns whether the setting is translated, here or by another module.
    fn add(&mut self, setting: &Setting, settings: &Settings<'_>) -> bool {
        let Setting { key, value, line } = setting;
        match setting.path()[..] {
            // Its options may be secrets, and no other plug-in is translated.
            ["http", "middlewares", _, "plugin", ref rest @ ..]
                if rest.first() != Some(&"sablier") =>
            {
                let name = format!("{}.plugin", setting.name(2));
                self.middlewares.set(Key::named(NAME, &name), "true", line);
                drop(line.cite());
            }
            ["entrypoints" | "certificatesresolvers", ..]
            | ["tcp" | "udp", "routers" | "services" | "middlewares" | "serverstransports", ..] => {
            }
            // As in Traefik, only the routers that need this middleware fail.
            ["http", "middlewares", name, ..]
                if let Some(file) = unreadable_users(name, settings) =>
            {
                let path = settings.files.name(&file.value);
                line.note(
                    Required,
                    &format!("{path} cannot be read, so the middleware is left out"),
                );
            }
            ["http", "middlewares", _, .., last] => {
                let value =
                    if last == "usersfile" { &settings.files.absolute_name(value) } else { value };
                let name = &key["http.middlewares.".len()..];
                self.middlewares.set(Key::named(NAME, name), value, line);
            }
            _ if Docker::is_traefik_setting(key) => {
                self.settings.set(Key::named(NAME, key), value, line);
            }

            ["providers", "docker", "exposedbydefault"] => drop(line.cite()),
            ["providers", "docker", "network"] if !value.contains('$') => {
                self.docker.set(key!("docker.network"), value, line);
            }
            ["providers", "docker", "endpoint"] if value == "unix:///var/run/docker.sock" => {
                drop(line.cite());
            }
            ["providers", "docker", "endpoint"]
                if !value.starts_with("ssh:") && !value.contains(['$', '@']) =>
            {
                let address =
                    value.replace("unix://", "unix:").replace("tcp://", "").replace("http://", "");
                self.docker.set(key!("docker.address"), address, line);
            }

            ["serverstransport", "insecureskipverify"]
            | ["http", "serverstransports", _, "insecureskipverify"] => {
                let is_default = setting.path().len() == 2;
                let name = if is_default {
                    "default".to_owned()
                } else {
                    format!("{}@file", setting.name(2))
                };
                self.unverified.extend(setting.is_true().then_some(name));
                drop(line.cite());
            }

            ["tls", ..] => {}
            _ => return false,
        }
        true
    }
}
