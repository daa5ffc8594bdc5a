//! An old process's side of the control channels.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_net::FdChannel;
use evenkeel_state::{ConnectionView, Registry};
use evenkeel_telemetry::log::ProcessLog;
use tokio::runtime::Handle;

use super::channel::{
    AGENTS, BANS, Batch, CLOSE, CONFIG, CONNECT, EXIT, GAINED, GRANT, LIST, LOG_FILTER, LOGINS,
    MIRROR, REOPEN_LOGS, REPLACED, REVOKE, SESSIONS, USAGE,
};
use super::{routes, sessions};
use crate::balancer::Balancer;

/// Responds to requests until the channel is closed, or the control plane has ended.
pub(crate) fn serve(balancer: &Arc<Balancer>, channel: FdChannel) -> io::Result<()> {
    let runtime = Handle::current();
    let own = Arc::clone(balancer);
    std::thread::Builder::new().name("new-process".into()).spawn(move || {
        while let Some(request) = Batch::receive(&channel)
            && let Ok(records) = runtime.block_on(runtime.spawn(respond(Arc::clone(&own), request)))
            && (Batch { records, socket: None }).send(&channel).is_ok()
        {}
        runtime.spawn(async move {
            own.upgrade.channels.send_modify(|open| *open -= 1);
            if *own.upgrade.channels.borrow() == 0 {
                own.registry.require_grants(false);
                own.registry.renewals().end_delegation();
            }
        });
    })?;
    balancer.upgrade.channels.send_modify(|open| *open += 1);
    Ok(())
}

async fn respond(balancer: Arc<Balancer>, request: Batch) -> Vec<String> {
    let Balancer { registry, upgrade, .. } = &*balancer;
    let Some((head, records)) = request.records.split_first() else { return Vec::new() };
    let new_process = balancer.new_process.get();
    let fields: Vec<_> = head.split('\n').collect();
    match fields[..] {
        [USAGE, ..] => {
            if upgrade.is_handing_over.load(Relaxed) {
                registry.require_grants(true);
            }
            let mut usage = registry.export_usage();
            let gains = new_process.into_iter().flat_map(|new_process| new_process.take_gains());
            usage.extend(gains.map(|gain| format!("{GAINED}{gain}")));
            return usage;
        }
        [GRANT, ..] => registry.apply_grants(records),
        [MIRROR, ..] if new_process.is_some() => registry.mirror_changes(records),
        [CONFIG, ..] if new_process.is_some() => routes::follow(&balancer, records.to_vec()).await,
        [BANS, ..] => {
            registry.bans().merge(records.iter().filter_map(|line| line.parse().ok()));
            registry.bans().publish();
        }
        [SESSIONS, ..] => return sessions::respond(registry, records),
        [LOGINS, cursor, ..] => {
            let mut cursor = cursor.parse().unwrap_or(0);
            let mut response = registry.renewals().respond_as_old_process(records, &mut cursor);
            response.insert(0, cursor.to_string());
            return response;
        }
        [LIST, limit, ..] => return list(registry, limit.parse().unwrap_or(0)),
        [CLOSE, id, listener, pool, target, ..] => {
            return vec![close(registry, [id, listener, pool, target]).to_string()];
        }
        [AGENTS, ..] => return registry.tunnels().old_agents.export(),
        [REVOKE, ..] => registry.tunnels().old_agents.revoke(records),
        [REOPEN_LOGS, ..] => balancer.logs.reopen().await,
        [LOG_FILTER, filter, ..] => {
            if let Some(log) = ProcessLog::current()
                && log.filters().active.to_string() != filter
                && let Ok(filter) = filter.parse()
            {
                log.set_override(filter, None);
            }
        }
        // Without a thread, the channel closes, as if this process had exited.
        [CONNECT, ..] => drop(request.socket.map(|socket| serve(&balancer, socket.into()))),
        [REPLACED, ..] => {
            new_process.into_iter().for_each(|new_process| new_process.switch_to_gains());
        }
        [EXIT, ..] => upgrade.exit.notify_one(),
        _ => {}
    }
    Vec::new()
}

fn list(registry: &Registry, limit: usize) -> Vec<String> {
    let snapshot = registry.snapshot();
    let targets = snapshot.listed_pools().flat_map(|pool| &pool.targets);
    let addresses: HashMap<_, _> = targets.map(|target| (target.id, &target.address)).collect();
    let record = |view: &ConnectionView| {
        let ConnectionView { id, client, listener, requests, bytes_in, bytes_out, .. } = view;
        let target = view.target.and_then(|id| addresses.get(&id));
        let target = target.map(ToString::to_string).unwrap_or_default();
        let fetch = view.fetch.map_or("", evenkeel_state::FetchKind::as_str);
        let age_s = view.since.elapsed().as_secs();
        format!(
            "{id}\n{client}\n{listener}\n{target}\n{age_s}\n{requests}\n{bytes_in}\n{bytes_out}\n{fetch}"
        )
    };
    registry.connections().list().iter().take(limit).map(record).collect()
}

fn close(registry: &Registry, [id, listener, pool, target]: [&str; 4]) -> usize {
    let matches =
        |wanted: &str, value: &dyn ToString| wanted.is_empty() || value.to_string() == wanted;
    let connections = registry.connections();

    if !pool.is_empty() || !target.is_empty() {
        let snapshot = registry.snapshot();
        let pools = snapshot.listed_pools().filter(|one| matches(pool, one.name()));
        let targets =
            pools.flat_map(|pool| &pool.targets).filter(|one| matches(target, &one.address));
        let targets: HashSet<_> = targets.map(|target| target.id).collect();
        return connections.close_served(&targets);
    }

    let is_selected =
        |view: &ConnectionView| matches(id, &view.id) && matches(listener, &view.listener);
    connections
        .list()
        .into_iter()
        .filter(is_selected)
        .filter(|view| connections.close(view.id))
        .count()
}
