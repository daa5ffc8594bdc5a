//! Follows the certificates that pools, agents and the node present, since they are renewed unattended.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_config::Source;
use evenkeel_net::task::spawn_blocking;
use evenkeel_tls::{Certificate, ClientCertificate};
use tracing::info;

use crate::balancer::Balancer;
use crate::config::loader::FileSource;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The files with a chain and with its key.
type Files = (String, String);
/// An unchanged pool or agent may keep the client of an earlier configuration, so each client is
/// followed for as long as it exists.
type Clients = BTreeMap<Files, BTreeMap<usize, Weak<ClientCertificate>>>;

/// Runs for the lifetime of the balancer.
pub(crate) async fn follow(balancer: Arc<Balancer>) {
    let beside = balancer.file.clone().unwrap_or_else(|| PathBuf::from("config"));
    let mut changes = balancer.registry.subscribe();
    let mut clients = Clients::new();
    let mut known = Weak::new();
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        let base = Arc::clone(&balancer.registry.snapshot().base);
        if !known.ptr_eq(&Arc::downgrade(&base)) {
            known = Arc::downgrade(&base);
            for (files, own) in base.client_certificates() {
                let key = files.key.as_ref().unwrap_or(&files.cert);
                let same = clients.entry((files.cert.clone(), key.clone())).or_default();
                same.insert(Arc::as_ptr(own).addr(), Arc::downgrade(own));
            }
        }
        drop(base);

        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            _ = polls.tick(), if !clients.is_empty() => renew_all(&mut clients, &beside).await,
        }
    }
}

async fn renew_all(clients: &mut Clients, beside: &Path) {
    clients.retain(|_, same| {
        same.retain(|_, own| own.strong_count() > 0);
        !same.is_empty()
    });

    let clients = clients.clone();
    let beside = beside.to_owned();
    let renew = move || {
        let source = FileSource::beside(&beside);
        for (files, same) in clients {
            // While the files are broken or being written, the last certificate stays.
            let Some(certificate) = read(&source, &files) else { continue };
            let mut is_new = false;
            for own in same.values().filter_map(Weak::upgrade) {
                is_new |= own.renew(&certificate);
            }
            if is_new {
                info!("the client certificate {} has been renewed", files.0);
            }
        }
    };
    let _ = spawn_blocking(renew).await;
}

fn read(source: &FileSource, (chain, key): &Files) -> Option<Certificate> {
    Certificate::read_any(source.key_file(chain).ok()?, source.key_file(key).ok()?).ok()
}
