//! `check-ingress`: translates Ingresses and Gateways without serving them, and lists what would differ.

mod chart_values;
mod foreign_policies;
mod input;
mod nginx_installations;
mod nginx_settings;

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};

use evenkeel_config::contribution::Contributions;
use evenkeel_config::{Config, Source};
use evenkeel_kubernetes_config::{
    GATEWAY_CONTROLLER, Kind, Note, Notice, Objects, Status, StatusContext,
    check_default_annotations, translate,
};
use evenkeel_server::{FileSource, LoadError, load_text};
use serde_json::{Value as Json, json};

use crate::api;
use crate::report::{FAILED, Failure, print};
use input::Input;

/// The class that the checked objects are given.
const CLASS: &str = "evenkeel";

/// Like the Helm chart's.
const CONFIG: &str = r#"
    kubernetes.ingress.class = "evenkeel"
    listener.http = { bind = ":80", protocol = "http" }
    listener.https = { bind = ":443", protocol = "http", tls = {} }
"#;
const GATEWAY_CONFIG: &str = "kubernetes.gateway_class = 'evenkeel'\n";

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
  ssl-passthrough and snippets need no switch";

const NO_NGINX_SETTINGS: &str = "The ConfigMap of ingress-nginx was not found. It may have guards; check it too, or use --cluster.\n";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Manifests in YAML or JSON, or - for standard input. Services, Secrets, the settings of
    /// ingress-nginx and policies are checked if there are any
    #[arg(required_unless_present = "cluster", conflicts_with = "cluster")]
    files: Vec<PathBuf>,
    /// Read the objects from the cluster of the current kubeconfig
    #[arg(long)]
    cluster: bool,
    /// Only check the Ingresses of this class, and those without a class
    #[arg(long, value_name = "NAME")]
    class: Option<String>,
    /// Only check the Gateways of this class, with their routes and policies
    #[arg(long, value_name = "NAME")]
    gateway_class: Option<String>,
    /// Treat these annotations as absent, like the value ingress.ignoredAnnotations
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    ignore: Vec<String>,
}

/// What differs in one family of objects.
#[derive(Default)]
struct Report {
    /// How many objects were checked.
    count: usize,
    /// Each makes the check fail.
    differences: Vec<Note>,
    summary: String,
}

pub(crate) fn run(arguments: &Arguments) -> Result<u8, Failure> {
    // A class of only one kind selects that kind.
    let wants_ingresses = arguments.class.is_some() || arguments.gateway_class.is_none();
    let wants_gateways = arguments.gateway_class.is_some() || arguments.class.is_none();

    let mut input = Input::default();
    if arguments.cluster {
        let runtime = api::runtime().map_err(|error| error.to_string())?;
        runtime.block_on(input.add_cluster(wants_gateways))?;
    }
    for file in &arguments.files {
        input.add_file(file).map_err(|error| format!("{}: {error}", file.display()))?;
    }

    let unlisted = input.unlisted.iter().map(|why| difference("", why)).collect();
    let mut reports = vec![Report { differences: unlisted, ..Report::default() }];
    if wants_ingresses {
        reports.push(check_ingresses(&input, arguments)?);
    }
    if wants_gateways {
        reports.push(check_gateways(&input, arguments)?);
    }
    if reports.iter().all(|report| report.count == 0) {
        return Err("there is no Ingress, Gateway or route to check".to_owned().into());
    }

    for report in &mut reports {
        report.differences.sort_by_key(|note| note.status);
        report.differences.iter().for_each(|difference| print(&format!("{difference}\n")));
        print(&report.summary);
    }
    Ok(if reports.iter().all(|report| report.differences.is_empty()) { 0 } else { FAILED })
}

/// A difference that clients or targets would see. `object` may be empty.
fn difference(object: &str, why: &str) -> Note {
    Note { status: Status::Required, why: why.to_owned(), quote: object.to_owned() }
}

fn check_ingresses(input: &Input, arguments: &Arguments) -> Result<Report, Failure> {
    let mut objects = Objects::default();
    let mut count = 0;
    for (kind, mut object) in
        input.of_kinds(&[Kind::Ingress, Kind::Service, Kind::EndpointSlice, Kind::Secret])
    {
        if kind == Kind::Ingress {
            let class = object["spec"]["ingressClassName"]
                .as_str()
                .or(object["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str());
            if class.zip(arguments.class.as_deref()).is_some_and(|(own, wanted)| own != wanted) {
                continue;
            }
            if let Some(spec) = object["spec"].as_object_mut() {
                spec.insert("ingressClassName".to_owned(), CLASS.into());
            }
            count += 1;
        }
        objects.insert(kind, object);
    }

    let mut report = Report { count, ..Report::default() };
    let mut defaults = Vec::new();
    let installations = nginx_installations::find(&input.documents, arguments.class.as_deref());
    for installation in &installations {
        let (differences, values) = installation.review();
        report.count += 1;
        report.differences.extend(differences);

        let (name, yaml) = (&installation.name, values.to_yaml());
        if !yaml.is_empty() {
            report.summary.push_str(&format!(
                "These values of the chart replace the settings of {name}:\n---\n{yaml}...\n"
            ));
        }
        defaults.extend(installation.has_settings.then(|| values.default_annotations()));
    }

    let notices = notices(&ingress_config(arguments, &defaults)?, &objects, input);
    report.differences.extend(notices.iter().map(Notice::note));

    if count > 0 {
        if !installations.iter().any(|one| one.has_settings) {
            report.summary.push_str(NO_NGINX_SETTINGS);
        }

        let objects = notices.iter().map(|notice| &notice.object);
        let affected: HashSet<_> = objects.filter(|object| object.kind == Kind::Ingress).collect();
        let affected = affected.len();
        report.summary.push_str(&format!(
            "Ingresses checked: {count}; with differences: {affected}.\n{DEFAULTS}\n"
        ));
    }
    Ok(report)
}

/// The Ingresses are checked as the printed values would serve them, unless those are invalid, or it is
/// unknown which of several installations they belong to.
fn ingress_config(arguments: &Arguments, defaults: &[String]) -> Result<Config, LoadError> {
    let mut text = CONFIG.to_owned();
    if !arguments.ignore.is_empty() {
        let ignored = Json::from(&arguments.ignore[..]);
        text.push_str(&format!("kubernetes.ingress.ignored_annotations = {ignored}\n"));
    }

    if let [only] = defaults
        && let Ok(config) = load(&format!("{text}{only}"))
        && check_default_annotations(&config).is_ok()
    {
        return Ok(config);
    }
    load(&text)
}

fn check_gateways(input: &Input, arguments: &Arguments) -> Result<Report, Failure> {
    let mut objects = Objects::default();
    let class =
        json!({ "metadata": { "name": CLASS }, "spec": { "controllerName": GATEWAY_CONTROLLER } });
    objects.insert(Kind::GatewayClass, class);

    let selection =
        foreign_policies::Selection::new(&input.documents, arguments.gateway_class.as_deref());
    let mut count = 0;
    for (kind, mut object) in input.of_kinds(&input::gateway_kinds()) {
        if input::TARGET_KINDS.contains(&kind) {
            if !selection.includes(&object) {
                continue;
            }
            count += 1;
        }
        if kind == Kind::Gateway
            && let Some(spec) = object["spec"].as_object_mut()
        {
            spec.insert("gatewayClassName".to_owned(), CLASS.into());
        }

        // Its status is that of the other implementation.
        if kind.is_custom() {
            object["status"].take();
        }
        objects.insert(kind, object);
    }

    let mut differences = foreign_policies::find(&input.documents, &selection);
    if count == 0 {
        return Ok(Report { count: differences.len(), differences, summary: String::new() });
    }

    let notices = notices(&load(GATEWAY_CONFIG)?, &objects, input);
    differences.extend(notices.iter().map(Notice::note));
    let summary =
        format!("Gateways and routes checked: {count}; differences: {}.\n", differences.len());
    Ok(Report { count, differences, summary })
}

fn load(text: &str) -> Result<Config, LoadError> {
    load_text(text, Path::new("check-ingress")).map_err(LoadError::Problems)
}

/// What the objects would get as Events and as conditions.
fn notices(config: &Config, objects: &Objects, input: &Input) -> BTreeSet<Notice> {
    let translation = translate(config, objects, None);
    let mut contributions = Contributions::new(|| FileSource::here().authorities(None));
    contributions.set("kubernetes", translation.contribution.clone());
    let rejections = contributions.merge(config).rejected;

    let mut notices = translation.notices(&rejections);
    if let Some(settings) = &config.kubernetes {
        let context = StatusContext {
            objects,
            settings,
            rejections: &[],
            addresses: &[],
            former_addresses: &[],
            former_ingresses: &BTreeSet::new(),
            now: "",
        };
        for update in translation.status_updates(context) {
            let messages = failed_conditions(&update.status).into_iter();
            let of_object = messages.map(|message| Notice {
                object: update.object.clone(),
                reason: "",
                message,
            });
            notices.extend(of_object);
        }
    }

    // A condition often repeats an Event.
    let mut seen = HashSet::new();
    notices.retain(|notice| {
        !input.is_about_missing_kind(&notice.message) && seen.insert(notice.to_string())
    });
    notices
}

/// The messages of `Accepted` and `ResolvedRefs` where they are false, at any depth of a status.
fn failed_conditions(status: &Json) -> Vec<String> {
    match status {
        Json::Array(entries) => entries.iter().flat_map(failed_conditions).collect(),
        Json::Object(_) if status["status"] == "False" => {
            let is_cause = status["type"] == "Accepted" || status["type"] == "ResolvedRefs";
            // Those of the listeners say more.
            let is_summary =
                status["reason"].as_str().is_some_and(|reason| reason.starts_with("Listeners"));
            let message = status["message"].as_str().filter(|_| is_cause && !is_summary);
            message.map(str::to_owned).into_iter().collect()
        }
        Json::Object(members) => members.values().flat_map(failed_conditions).collect(),
        _ => Vec::new(),
    }
}
