//! Recognises a limit of connections for each client address.

use std::rc::Rc;

use super::sections::Proxy;
use crate::statement::Line;

/// The two rules of `tcp-request connection` that make the limit.
pub(super) struct ClientLimit<'p> {
    pub(super) max: u64,
    pub(super) tracking: &'p Line,
    pub(super) rejection: &'p Line,
}

impl<'p> ClientLimit<'p> {
    /// Returns `None` unless the limit applies to all clients of the frontend.
    pub(super) fn find(proxy: &'p Proxy) -> Option<Self> {
        let table = proxy.last("stick-table")?;
        // These rules see the proxy in front, and our limit sees the client that it names.
        let is_proxied =
            proxy.all("bind").iter().any(|line| line.words().contains(&"accept-proxy"));
        if is_proxied || !table.words().iter().any(|word| word.contains("conn_cur")) {
            return None;
        }

        let rules: Vec<_> = proxy
            .rules("tcp-request connection")
            .take_while(|(line, _)| !line.is("* * accept"))
            .collect();
        let tracked_at = rules.iter().position(|(line, _)| line.is("* * track-sc*"))?;
        let tracking = &rules[tracked_at].0;
        let [action, "src"] = tracking.rest(2)[..] else { return None };
        let counter = action.strip_prefix("track-sc")?;
        let tracked_counts = [format!("sc{counter}_conn_cur"), format!("sc_conn_cur({counter})")];

        for (at, (rejection, condition)) in rules.into_iter().enumerate() {
            let Some((fetch, rejected)) = condition.connections() else { continue };
            // After the tracking, the count includes the new connection.
            let is_counted = tracked_at < at;
            let reads_table = fetch == "src_conn_cur"
                || (is_counted && tracked_counts.iter().any(|own| own == fetch));
            let max = rejected.saturating_sub(u64::from(is_counted));
            if rejection.is("* * reject") && reads_table && max > 0 {
                drop(table.cite());
                return Some(Self { max, tracking, rejection });
            }
        }
        None
    }

    pub(super) fn has_rule(&self, line: &Line) -> bool {
        Rc::ptr_eq(line, self.tracking) || Rc::ptr_eq(line, self.rejection)
    }
}
