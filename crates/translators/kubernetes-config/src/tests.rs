//! Tables of objects, and the configuration and status that the specifications demand for them.

#![allow(clippy::unwrap_used, reason = "test code")]

mod addresses;
mod aliases;
mod annotations;
mod backends;
mod changes;
mod default_annotations;
mod defaults;
mod endpoints;
mod firewalls;
mod guards;
mod hosts;
mod listeners;
mod policies;
mod released_owners;
mod requests;
mod routes;
mod services;
mod takeover;

use std::collections::BTreeSet;

use evenkeel_config::contribution::{Contributions, Merged};
use evenkeel_config::{Config, EmptySource, load};
use evenkeel_testkit::IssuedCert;
use serde_json::{Value as Json, json};

use crate::{Kind, Objects, StatusContext, StatusUpdate, Translation, translate};

const CONFIG: &str = "kubernetes.gateway_class = 'ours'\nkubernetes.addresses = '192.0.2.1'\npool.found.discover.kubernetes = 'a/web:main'";

struct Cluster {
    config: Config,
    all: Vec<Json>,
}

impl Cluster {
    /// With our class, and the Service `web` and the Secret `tls` in the namespaces `a` and `b`.
    fn new() -> Self {
        let mut cluster =
            Self { config: load(CONFIG, "test", &EmptySource).unwrap(), all: Vec::new() };
        cluster.add("GatewayClass /ours", "spec: {controllerName: evenkeel/gateway-controller}");
        let issued = IssuedCert::self_signed(&["a.test"]);
        for namespace in ["a", "b"] {
            cluster.add(
                &format!("Service {namespace}/web"),
                "spec: {ports: [{name: main, port: 80}], ipFamilies: [IPv4]}",
            );
            let data =
                json!({ "tls.crt": issued.cert, "tls.key": issued.key, "ca.crt": issued.cert });
            cluster.add(&format!("Secret {namespace}/tls"), &format!("stringData: {data}"));
        }
        cluster
    }

    /// `id` is `KIND NAMESPACE/NAME`, and `members` the inside of a YAML map. Each is newer than the last.
    fn add(&mut self, id: &str, members: &str) -> &mut Self {
        let (kind, name) = id.split_once(' ').unwrap();
        let (namespace, name) = name.split_once('/').unwrap();
        let mut object: Json =
            serde_saphyr::from_str(&format!("{{kind: {kind}, {members}}}")).unwrap();
        let labels = object["labels"].take();
        let created = format!("2026-01-01T00:00:{:02}Z", self.all.len());
        object["metadata"] = json!({ "namespace": namespace, "name": name, "creationTimestamp": created, "generation": 7, "labels": labels });
        self.all.push(object);
        self
    }

    fn gateway(&mut self, name: &str, listeners: &str) -> &mut Self {
        self.add(&format!("Gateway {name}"), &format!("spec: {{gatewayClassName: ours, allowedListeners: {{namespaces: {{from: Same}}}}, listeners: [{listeners}]}}"))
    }

    fn objects(&self) -> Objects {
        let mut objects = Objects::default();
        for object in &self.all {
            objects.insert(Kind::named(object["kind"].as_str().unwrap()).unwrap(), object.clone());
        }
        objects
    }

    fn evaluate(&self, now: &str) -> (Translation, Merged, Vec<StatusUpdate>) {
        let objects = self.objects();
        let translation = translate(&self.config, &objects, Some("here"));
        let mut contributions = Contributions::new(|| Err("none".to_owned()));
        contributions.set("kubernetes", translation.contribution.clone());
        let merged = contributions.merge(&self.config);
        let updates = self.updates(&translation, &objects, &merged, now);
        (translation, merged, updates)
    }

    fn updates(
        &self,
        translation: &Translation,
        objects: &Objects,
        merged: &Merged,
        now: &str,
    ) -> Vec<StatusUpdate> {
        translation.status_updates(StatusContext {
            objects,
            settings: self.config.kubernetes.as_ref().unwrap(),
            rejections: &merged.rejected,
            addresses: &["192.0.2.1".to_owned()],
            former_addresses: &[],
            former_ingresses: &BTreeSet::new(),
            now,
        })
    }

    /// The Events of all objects, each as `REASON OBJECT: MESSAGE`.
    fn events(&self) -> String {
        let (translation, merged, _) = self.evaluate("");
        let notices = translation.notices(&merged.rejected);
        notices
            .iter()
            .map(|notice| format!("{} {notice}\n", notice.reason))
            .collect::<Vec<_>>()
            .concat()
    }

    /// Writes every status, checks that no further write follows, and returns that of one object.
    fn status(&mut self, id: &str) -> Json {
        let find = |all: &[Json], id: &str| {
            let name = |object: &Json| {
                format!(
                    "{} {}/{}",
                    object["kind"], object["metadata"]["namespace"], object["metadata"]["name"]
                )
                .replace('"', "")
            };
            all.iter().position(|object| name(object).replace(" /", " ") == id).unwrap()
        };
        for update in self.evaluate("2026-01-02T00:00:00Z").2 {
            let index = find(&self.all, &update.object.to_string());
            self.all[index]["status"] = update.status;
        }
        assert_eq!(self.evaluate("2026-01-03T00:00:00Z").2, []);
        self.all[find(&self.all, id)]["status"].clone()
    }
}

/// The conditions that are not as in a healthy object, as `TYPE:REASON`.
fn problems(parent: &Json) -> String {
    let conditions = parent["conditions"].as_array().unwrap();
    assert!(conditions.iter().all(|one| one["observedGeneration"] == 7));
    let unusual = conditions
        .iter()
        .filter(|one| one["reason"] != one["type"] && one["reason"] != "NoConflicts");
    let text = |one: &Json| {
        let is_true = one["status"] == "True" && one["type"] == "Accepted";
        format!("{}:{}{}", one["type"], one["reason"], if is_true { "(true)" } else { "" })
            .replace('"', "")
    };
    unusual.map(text).collect::<Vec<_>>().join(" ")
}
