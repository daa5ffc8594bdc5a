//! Keeps certbot renewing after a switch.
//!
//! Its plug-in for nginx edits files that nothing reads any more. It gives way to the plug-in `webroot`,
//! whose folder gets a route of its own. So does `standalone`, if its hooks only stop and start nginx.
//! Other authenticators may depend on hooks and addresses that the
//! import cannot judge, so they stay.

use std::collections::BTreeSet;
use std::path::Path;

use crate::draft::{CERTBOT_FOLDER, DraftConfig};
use crate::pattern::Pattern;
use crate::request_set::{Field, RequestSet};
use crate::routes::RequestCase;
use crate::statement::{Challenges, Line, Source, flattened};
use crate::table::Table;

const CONFIG_FOLDER: &str = "/etc/letsencrypt";
const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// A certificate of certbot whose renewal depends on the original.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Renewal {
    /// The file with its settings.
    pub file: String,
    /// How certbot must get its challenges answered after the switch.
    pub authenticator: Authenticator,
    /// Its hooks stop and start the original, which is no longer needed.
    pub has_obsolete_hooks: bool,
}

/// A plug-in of certbot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authenticator {
    /// Evenkeel serves the challenges.
    Webroot {
        /// Where certbot must write them.
        folder: String,
        /// Where the CA asks for them.
        port: u16,
        /// The hosts of the certificate.
        names: Vec<String>,
    },
    /// certbot listens itself, since its port is free.
    Standalone,
    /// The present one still works, but certbot must no longer reload nginx.
    Unchanged,
    /// certbot may need this port, which Evenkeel takes. Its settings are left as they are.
    Unrouted(u16),
}

/// The file of one certificate in certbot's folder `renewal`.
#[derive(Debug)]
pub(crate) struct Lineage {
    file: String,
    plugin: Plugin,
    has_nginx_installer: bool,
    has_own_webroot: bool,
    /// The certificate's hosts are read only if it needs a route, or has its own webroot.
    challenges: Challenges,
    /// Whether the challenges get a route, in case the result has their port.
    has_route: bool,
}

/// The present authenticator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Plugin {
    /// The plug-in that edits the original's files.
    Nginx,
    /// The plug-in `webroot`, with the folder that a switch sets.
    Switched,
    Standalone,
    Other,
}

/// Reads certbot's usual folder, and any other one that the original names.
pub(crate) fn lineages(program: &str, lines: &[Line], source: &dyn Source) -> Vec<Lineage> {
    // Caddy has port 80 for its own challenges, so certbot has not depended on it.
    if program == "caddy" {
        return Vec::new();
    }

    let words = flattened(lines).into_iter().flat_map(|line| line.words());
    let paths: Vec<_> = words.filter(|word| super::owns(word)).collect();
    let named = paths.iter().filter_map(|path| path.split("/live").next());
    let folders: BTreeSet<_> = named.chain([CONFIG_FOLDER]).collect();

    let files = folders.iter().flat_map(|folder| source.files(&format!("{folder}/renewal/*.conf")));
    let read = |(name, text): (String, String)| {
        Lineage::read(program, source.absolute(&name), &text, &paths, source)
    };
    let mut lineages: Vec<_> = files.flatten().map(read).collect();

    // A route would hide the webroot of another certificate for the same host. Without hosts, it would hide all.
    let with_webroot = lineages.iter().filter(|own| own.has_own_webroot);
    let webroots: Vec<_> = with_webroot.map(|own| own.challenges.names.clone()).collect();

    for lineage in &mut lineages {
        let hosts = &lineage.challenges.names;
        let is_hidden =
            |names: &Vec<String>| hosts.is_empty() || names.iter().any(|name| hosts.contains(name));
        lineage.has_route &= !webroots.iter().any(is_hidden);
    }
    lineages
}

/// The route for the challenges of certbot, if the request is one. `binds` belong to a listener without TLS.
pub(crate) fn challenge_route(
    case: &mut RequestCase,
    block: &Line,
    binds: &[String],
    draft: &mut DraftConfig,
) -> Option<Table> {
    let challenges = block.challenges.iter().find(|own| has_port(binds, own.port))?;
    draft.challenge_ports.insert(challenges.port);

    let requests = RequestSet::text(Field::Path, Pattern::around(CHALLENGE_PATH, "", false));
    let is_challenge = is_for_certificate(case, block, binds) && case.holds(&[requests], block);

    is_challenge.then(|| {
        let mut route = Table::default();
        route.set(key!("files.root"), &challenges.folder, block);
        route
    })
}

/// The original may serve the challenges of other hosts itself.
fn is_for_certificate(case: &mut RequestCase, block: &Line, binds: &[String]) -> bool {
    let certificates = || block.challenges.iter().filter(|own| has_port(binds, own.port));
    if certificates().any(|own| own.names.is_empty()) {
        return true;
    }

    let names = certificates().flat_map(|own| &own.names);
    let hosts = names.map(|name| RequestSet::text(Field::Host, Pattern::exact(name, true)));
    case.holds(&hosts.collect::<Vec<_>>(), block)
}

impl Lineage {
    pub(crate) fn routed_challenges(&self) -> Option<Challenges> {
        self.has_route.then(|| self.challenges.clone())
    }

    /// `None` if the switch does not affect it.
    pub(crate) fn renewal(self, draft: &DraftConfig) -> Option<Renewal> {
        let Challenges { folder, port, names } = self.challenges;
        let is_taken = draft.listeners.iter().any(|listener| has_port(&listener.binds, port));

        let authenticator = if self.has_route && draft.challenge_ports.contains(&port) {
            Authenticator::Webroot { folder, port, names }
        } else if is_taken && self.plugin != Plugin::Other {
            Authenticator::Unrouted(port)
        } else if self.plugin == Plugin::Nginx {
            Authenticator::Standalone
        } else if self.has_nginx_installer {
            Authenticator::Unchanged
        } else {
            return None;
        };
        let has_obsolete_hooks = self.plugin == Plugin::Standalone
            && matches!(authenticator, Authenticator::Webroot { .. });
        Some(Renewal { file: self.file, authenticator, has_obsolete_hooks })
    }

    /// `paths` are the files of certbot that the original names.
    fn read(program: &str, file: String, text: &str, paths: &[&str], source: &dyn Source) -> Self {
        let setting = |name: &str| {
            let mut pairs = text.lines().filter_map(|line| line.split_once('='));
            let value = pairs.find(|(key, _)| key.trim() == name).map_or("", |(_, value)| value);
            value.trim().trim_end_matches(',')
        };
        let folder =
            Some(setting("work_dir")).filter(|own| !own.is_empty()).unwrap_or(CERTBOT_FOLDER);

        // An nginx behind another balancer goes on reading its own files.
        let is_of_original = |name| program == "nginx" && setting(name) == "nginx";

        let plugin = match setting("authenticator") {
            "nginx" if is_of_original("authenticator") => Plugin::Nginx,
            "webroot" if program == "nginx" && setting("webroot_path") == folder => {
                Plugin::Switched
            }
            "standalone" => Plugin::Standalone,
            _ => Plugin::Other,
        };
        let has_own_webroot = setting("authenticator") == "webroot" && plugin != Plugin::Switched;

        // The hosts of a certificate that the original does not name may have another ACME client.
        let live_folder = Path::new(setting("fullchain")).parent();
        let is_in_use = paths.iter().any(|path| Path::new(path).parent() == live_folder);

        let only_stops_nginx = program == "nginx"
            && is_service_command(setting("pre_hook"), "stop")
            && is_service_command(setting("post_hook"), "start");
        let has_route = is_in_use
            && match plugin {
                Plugin::Nginx | Plugin::Switched => true,
                Plugin::Standalone => only_stops_nginx,
                Plugin::Other => false,
            };

        let port = setting("http01_port").parse().unwrap_or(80);
        let names = if has_route || has_own_webroot {
            source.certificate_names(setting("fullchain"), setting("privkey"))
        } else {
            Vec::new()
        };

        Self {
            file,
            plugin,
            has_nginx_installer: is_of_original("installer"),
            has_own_webroot,
            challenges: Challenges { folder: folder.to_owned(), port, names },
            has_route,
        }
    }
}

/// Whether a hook does nothing but this with the service nginx.
fn is_service_command(hook: &str, action: &str) -> bool {
    let words = hook.trim_matches(['"', '\'']).split_whitespace();
    let names: Vec<_> = words.filter_map(|word| word.rsplit('/').next()).collect();
    match names[..] {
        ["systemctl", own, "nginx" | "nginx.service"] | ["service", "nginx", own] => own == action,
        _ => false,
    }
}

fn has_port(binds: &[String], port: u16) -> bool {
    binds.iter().any(|address| address.ends_with(&format!(":{port}")))
}
