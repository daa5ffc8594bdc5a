//! `check-ingress`: translates Ingresses without serving them, and lists their problems.

use std::collections::HashSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use evenkeel_config::Source;
use evenkeel_config::contribution::Contributions;
use evenkeel_kubernetes_config::{Kind, Notice, Objects, translate};
use evenkeel_server::{FileSource, LoadError, load_text};
use kube::api::ListParams;
use serde_json::Value as Json;

use crate::report::{FAILED, Failure, print};
use crate::{api, nginx_settings};

const KINDS: [Kind; 4] = [Kind::Ingress, Kind::Service, Kind::Secret, Kind::ConfigMap];

/// The parser's default is too small for the objects of a whole cluster.
const MAX_NODES: usize = 20_000_000;

/// A page of Secrets may be large, and the cluster far away.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Like the Helm chart's.
const CONFIG: &str = r#"
    kubernetes.ingress.class = "evenkeel"
    listener.http = { bind = ":80", protocol = "http" }
    listener.https = { bind = ":443", protocol = "http", tls = {} }
"#;

const DEFAULTS: &str = "For every Ingress, these defaults differ:
  no limit on request bodies (1 MiB there), and they are streamed instead of buffered
  no HSTS header, and no X-Original-Forwarded-For or X-Original-Forwarded-Host
  headers with _ in their names are forwarded, and a request head may have 16 KiB (32 KiB there)
  2 s to connect to a pod (5 s there), and no retry after a response timeout
  WebSockets may be idle for 10 minutes, and event streams for an hour (60 s there)
  proxy-redirect-from does not change Refresh headers
  status 429 for limit-rps (503 there)
  the certificate of an auth-url is verified, and its rejection reaches the client whole
  client certificates must be X.509 version 3, and their chains may have any depth
  what rewrite-target captures stays percent-encoded
  affinity cookies have SameSite=Lax
  ssl-passthrough and snippets need no switch
  the ConfigMap of ingress-nginx does not apply, nor do the guards in it";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Manifests in YAML or JSON, or - for standard input. Services and Secrets are checked if there are any
    #[arg(required_unless_present = "cluster", conflicts_with = "cluster")]
    files: Vec<PathBuf>,
    /// Read the objects from the cluster of the current kubeconfig
    #[arg(long)]
    cluster: bool,
    /// Only check the Ingresses of this class, and those without a class
    #[arg(long, value_name = "NAME")]
    class: Option<String>,
    /// Treat these annotations as absent, like the value ingress.ignoredAnnotations
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    ignore: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<u8, Failure> {
    let mut all = if arguments.cluster {
        api::runtime().map_err(|error| error.to_string())?.block_on(from_cluster())?
    } else {
        Vec::new()
    };
    for file in &arguments.files {
        all.extend(from_file(file).map_err(|error| format!("{}: {error}", file.display()))?);
    }
    let mut objects = Objects::default();
    let mut kinds = HashSet::new();
    let mut count = 0;
    let mut global_guards = Vec::new();
    for (kind, mut object) in all {
        if kind == Kind::ConfigMap {
            global_guards.extend(nginx_settings::lost_guards(&object));
            continue;
        }

        if kind == Kind::Ingress {
            let class = object["spec"]["ingressClassName"]
                .as_str()
                .or(object["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str());
            if class.zip(arguments.class.as_deref()).is_some_and(|(own, wanted)| own != wanted) {
                continue;
            }
            if let Some(spec) = object["spec"].as_object_mut() {
                spec.insert("ingressClassName".to_owned(), "evenkeel".into());
            }
            count += 1;
        }
        kinds.insert(kind);
        objects.insert(kind, object);
    }
    if count == 0 {
        return Err("there is no Ingress to check".to_owned().into());
    }
    let is_about_missing_input = |notice: &Notice| {
        let is_missing = |kind: &Kind| {
            !arguments.cluster
                && !kinds.contains(kind)
                && notice.message.contains(&format!("there is no {} ", kind.name()))
        };
        KINDS.iter().any(is_missing)
    };
    let notices: Vec<_> = notices(&objects, &arguments.ignore)?
        .filter(|notice| !is_about_missing_input(notice))
        .collect();
    for guard in &global_guards {
        print(&format!("{guard}\n"));
    }
    for notice in &notices {
        print(&format!("{notice}\n"));
    }
    let affected: HashSet<_> = notices
        .iter()
        .map(|notice| &notice.object)
        .filter(|object| object.kind == Kind::Ingress)
        .collect();
    print(&format!(
        "Ingresses checked: {count}; with differences: {}.\n{DEFAULTS}\n",
        affected.len()
    ));
    Ok(if notices.is_empty() && global_guards.is_empty() { 0 } else { FAILED })
}

fn notices(objects: &Objects, ignored: &[String]) -> Result<impl Iterator<Item = Notice>, Failure> {
    let mut text = CONFIG.to_owned();
    if !ignored.is_empty() {
        text.push_str(&format!("kubernetes.ingress.ignored_annotations = {}", Json::from(ignored)));
    }

    let config = load_text(&text, Path::new("check-ingress")).map_err(LoadError::Problems)?;
    let translation = translate(&config, objects, None);
    let mut contributions = Contributions::new(|| FileSource::here().authorities(None));
    contributions.set("kubernetes", translation.contribution.clone());
    Ok(translation.notices(&contributions.merge(&config).rejected).into_iter())
}

fn from_file(path: &Path) -> Result<Vec<(Kind, Json)>, String> {
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|mut file| file.read_to_end(&mut bytes))
    };
    read.map_err(|error| error.to_string())?;
    let text = evenkeel_types::decode_text(&bytes).map_err(|error| error.to_string())?;
    let options = serde_saphyr::options! {
        // Helm installs charts with repeated keys, which are common among labels.
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
        budget: serde_saphyr::budget! {
            max_documents: MAX_NODES,
            max_nodes: MAX_NODES,
            max_events: 2 * MAX_NODES,
        },
    };
    let documents: Vec<Json> = serde_saphyr::from_multiple_with_options(&text, options)
        .map_err(|error| error.to_string())?;
    let mut objects = Vec::new();
    for document in &documents {
        let items = document.as_array().or(document["items"].as_array());
        for object in items.map_or(std::slice::from_ref(document), Vec::as_slice) {
            // In a list from the API server, only the list has a kind and a version.
            let typed = if object["kind"].is_null() { document } else { object };
            let name = typed["kind"].as_str().unwrap_or_default().trim_end_matches("List");
            let Some(kind) = KINDS.into_iter().find(|kind| name == kind.name()) else {
                continue;
            };
            if kind == Kind::Ingress && typed["apiVersion"] != "networking.k8s.io/v1" {
                return Err(format!(
                    "the Ingress {} has the apiVersion {}; only networking.k8s.io/v1 is read",
                    object["metadata"]["name"], typed["apiVersion"]
                ));
            }
            objects.push((kind, object.clone()));
        }
    }
    Ok(objects)
}

async fn from_cluster() -> Result<Vec<(Kind, Json)>, String> {
    let client = api::client(None).await.map_err(|error| error.to_string())?;
    let mut objects = Vec::new();
    for kind in KINDS {
        let all = api::objects(&client, kind, "v1", None);
        let mut page = ListParams::default().limit(100);
        loop {
            let list = api::request_within(PAGE_TIMEOUT, all.list(&page)).await;
            if kind == Kind::ConfigMap
                && list.as_ref().is_err_and(|error| error.status == Some(403))
            {
                print("ConfigMaps may not be listed; check that of ingress-nginx for guards.\n");
                break;
            }

            let list =
                list.map_err(|error| format!("cannot list {}: {}", kind.plural(), error.message))?;
            objects.extend(list.items.into_iter().map(|object| (kind, object.to_json())));
            let Some(token) = list.metadata.continue_.filter(|token| !token.is_empty()) else {
                break;
            };
            page = page.continue_token(&token);
        }
    }
    Ok(objects)
}
