//! Keeps the balancer up to date with the objects, and decides when status is written.
//!
//! ```text
//! listing ──all lists and the owners have arrived──▶ serving ──changes──▶ translate, contribute
//!    ▲                                                  │
//!    └────────────a reload needs other watches──────────┘
//! ```
//!
//! While it lists, the balancer keeps its routes, because a partial list would remove some, or their
//! guards. Changes are translated in batches, as soon as they arrive. The status is not urgent, and
//! follows on a timer.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::contribution::Rejection;
use evenkeel_config::{Config, Kubernetes, ObjectName};
use evenkeel_kubernetes_config::{Kind, Notice, Objects, Owners, StatusContext, Translation};
use evenkeel_server::ContributionSource;
use kube::Client;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::api;
use crate::lease::Lease;
use crate::owner_store::{OwnerStore, Proposal};
use crate::watches::{self, Change, Scope};
use crate::writer::Writer;

/// The shortest time between two computations of the status.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);
const MAX_PENDING_CHANGES: usize = 1_024;

/// Runs until the balancer stops. While it drains, its routes stay as they are.
pub(crate) async fn run(mut client: Client, source: ContributionSource) {
    let kubeconfig = |config: &Config| {
        config.kubernetes.as_ref().and_then(|settings| settings.kubeconfig.clone())
    };
    let mut owners = None;
    while !source.is_stopping() {
        let config = source.config();
        let mut controller = Controller::new(&client, &source, Arc::clone(&config), owners.clone());
        controller.run(&client).await;

        if controller.writer.is_some() && controller.translation.is_some() {
            owners = Some(controller.owners);
        }
        if let Some(writer) = controller.writer {
            writer.lease.release().await;
        }

        let file = kubeconfig(&source.config());
        if file != kubeconfig(&config) {
            match api::client(file.as_deref()).await {
                Ok(new) => client = new,
                Err(error) => {
                    tracing::error!("{error}; the previous credentials for Kubernetes stay in use");
                }
            }
        }
    }
}

/// With a self-signed certificate, so that the handshake for a host without one completes.
fn initial_objects() -> Objects {
    let mut objects = Objects::default();
    match rcgen::generate_simple_self_signed(["ingress.local".to_owned()]) {
        Ok(made) => {
            objects.set_fallback_certificate(&made.cert.pem(), &made.signing_key.serialize_pem());
        }
        Err(error) => tracing::warn!("cannot create a certificate for hosts without one: {error}"),
    }
    objects
}

struct Controller<'s> {
    source: &'s ContributionSource,
    config: Arc<Config>,
    objects: Objects,
    /// Nothing is contributed before all lists are complete.
    unlisted: BTreeSet<Scope>,
    /// Nor before the stored owners are read, unless they are known from before a reload.
    awaits_owners: bool,
    /// Those of the last translation, which outlast a reload.
    owners: Arc<Owners>,
    proposals: watch::Sender<Option<Proposal>>,
    api_versions: HashMap<Kind, &'static str>,
    zone: Option<String>,
    /// What the balancer has adopted.
    translation: Option<Translation>,
    needs_translation: bool,
    needs_status: bool,
    rejections: Vec<Rejection>,
    notices: BTreeSet<Notice>,
    former_ingresses: BTreeSet<ObjectName>,
    /// `None` if only pools are discovered.
    writer: Option<Writer>,
}

impl<'s> Controller<'s> {
    fn new(
        client: &Client,
        source: &'s ContributionSource,
        config: Arc<Config>,
        owners: Option<Arc<Owners>>,
    ) -> Self {
        let settings = config.kubernetes.as_deref();
        let has_status = |settings: &&Kubernetes| {
            settings.ingress.is_some()
                || settings.gateway_class.is_some()
                || settings.gateway.is_some()
        };
        let writer = settings.filter(has_status).map(|settings| {
            let lease = settings
                .lease
                .clone()
                .unwrap_or_else(|| ObjectName::new(client.default_namespace(), "evenkeel"));
            Writer::new(client.clone(), Lease::start(client, lease))
        });
        Self {
            source,
            objects: initial_objects(),
            unlisted: watches::scopes(&config),
            awaits_owners: writer.is_some() && owners.is_none(),
            owners: owners.unwrap_or_default(),
            proposals: watch::Sender::default(),
            api_versions: HashMap::new(),
            zone: settings.and_then(|settings| settings.zone.clone()),
            translation: None,
            needs_translation: true,
            needs_status: false,
            rejections: Vec::new(),
            notices: BTreeSet::new(),
            former_ingresses: BTreeSet::new(),
            writer,
            config,
        }
    }

    /// Returns when the balancer stops, or a reload needs other watches.
    async fn run(&mut self, client: &Client) {
        let (sender, mut changes) = mpsc::channel(MAX_PENDING_CHANGES);
        let _watches = self.start_watches(client, &sender);

        let mut ticks = interval(STATUS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::new();
        while !self.source.is_stopping() {
            if self.needs_translation && self.unlisted.is_empty() && !self.awaits_owners {
                self.contribute().await;
            }

            tokio::select! {
                _ = changes.recv_many(&mut batch, MAX_PENDING_CHANGES) => {
                    batch.drain(..).for_each(|change| self.apply(change));
                }
                _ = ticks.tick() => {
                    self.collect_problems();
                    self.write_status();
                }
                () = self.source.config_changed(&self.config) => {
                    let new = self.source.config();
                    if self.needs_other_watches(&new) {
                        return;
                    }

                    self.config = new;
                    self.needs_translation = true;
                }
            }
        }
    }

    /// They run until the result is dropped.
    fn start_watches(&self, client: &Client, sender: &mpsc::Sender<Change>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for scope in &self.unlisted {
            tasks.spawn(watches::watch(client.clone(), scope.clone(), sender.clone()));
        }

        if self.zone.is_none() {
            tasks.spawn(watches::find_zone(client.clone(), sender.clone()));
        }

        if let Some(Writer { lease, .. }) = &self.writer {
            let store =
                OwnerStore::new(client, &lease.name, lease.leadership.clone(), sender.clone());
            tasks.spawn(store.run(self.proposals.subscribe()));
        }

        tasks
    }

    fn needs_other_watches(&self, new: &Config) -> bool {
        new.kubernetes != self.config.kubernetes
            || watches::scopes(new) != watches::scopes(&self.config)
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Listed(scope, version, objects) => {
                let parsed =
                    objects.into_iter().filter_map(|text| serde_json::from_str(&text).ok());
                let names: HashSet<_> =
                    parsed.map(|object| self.objects.insert(scope.kind, object).0.name).collect();

                // Objects that are missing from the list were deleted while nothing watched them.
                self.objects.retain(scope.kind, scope.namespace.as_deref(), &names);
                self.api_versions.insert(scope.kind, version);
                self.unlisted.remove(&scope);
            }
            Change::Absent(scope) => {
                self.objects.retain(scope.kind, scope.namespace.as_deref(), &HashSet::new());
                self.unlisted.remove(&scope);
            }
            Change::Applied(kind, object) => {
                // Some kinds change all the time, in fields that nothing depends on.
                self.needs_status |= kind.is_custom() || kind == Kind::Ingress;
                let (_, has_changed) = self.objects.insert(kind, object);
                if !has_changed {
                    return;
                }
            }
            Change::Deleted(id) => self.objects.remove(&id),
            Change::Zone(zone) => self.zone = Some(zone),
            Change::Owners(stored) => {
                self.awaits_owners = false;
                self.objects.owners = stored;
                // Usually it is what this replica has decided too.
                if self.objects.owners.as_ref() == Some(&self.owners) {
                    return;
                }
            }
        }
        self.needs_translation = true;
    }

    async fn contribute(&mut self) {
        let is_first = self.translation.is_none();
        let mut old = self.translation.take().unwrap_or_default();
        old.owners = Arc::clone(&self.owners);
        let new = old.next(&self.config, &self.objects, self.zone.as_deref());

        self.owners = Arc::clone(&new.owners);
        let based_on = self.objects.owners.clone();
        self.proposals.send_replace(Some(Proposal { owners: Arc::clone(&new.owners), based_on }));

        self.source.set_service_targets(new.service_targets.clone());

        if is_first || old.contribution != new.contribution {
            self.source.replace(Some(new.contribution.clone())).await;
        }

        self.former_ingresses.extend(old.ingresses.difference(&new.ingresses).cloned());
        if is_first {
            // The first lists take far more memory than later changes.
            evenkeel_net::release_heap();
        }

        self.translation = Some(new);
        self.needs_translation = false;
        self.needs_status = true;
    }

    /// Takes the balancer's rejections, and logs the notices that are new.
    fn collect_problems(&mut self) {
        let Some(translation) = &self.translation else { return };
        let rejections = self.source.rejections();
        self.needs_status |= self.rejections != rejections;
        self.rejections = rejections;

        if self.needs_status {
            // The balancer logs its own rejections.
            let notices = translation.notices(&[]);
            for notice in notices.difference(&self.notices) {
                tracing::warn!(object = %notice.object, reason = notice.reason, "{notice}");
            }
            self.notices = notices;
        }
    }

    fn write_status(&mut self) {
        let Some(translation) = &self.translation else { return };
        let (Some(writer), Some(settings)) = (&mut self.writer, &self.config.kubernetes) else {
            self.needs_status = false;
            return;
        };
        writer.is_outdated |= std::mem::take(&mut self.needs_status);

        let addresses = self.objects.own_addresses(settings);
        let Some(former_addresses) = writer.poll(&addresses) else { return };

        let context = StatusContext {
            objects: &self.objects,
            settings,
            rejections: &self.rejections,
            addresses: &addresses,
            former_addresses: &former_addresses,
            former_ingresses: &self.former_ingresses,
            now: &crate::writer::now(),
        };
        let updates = translation.status_updates(context);
        let mut notices = translation.notices(&self.rejections);
        notices.extend(translation.foreign_addresses(context));

        // An Ingress that is no longer ours is remembered until our address has left its status.
        self.former_ingresses
            .retain(|name| updates.iter().any(|update| update.object.name == *name));

        writer.write(
            updates,
            translation.service_changes(),
            notices,
            &self.objects,
            &self.api_versions,
        );
    }
}
