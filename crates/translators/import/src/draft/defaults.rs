//! The defaults of the originals under which a request succeeds that ours would fail.
//!
//! A result gets each of these values, unless a line of the original has set the key. Where the
//! original has no limit, or a higher one than the key allows, the value is our maximum.

use std::collections::BTreeSet;

use evenkeel_config::Value;

use self::Place::{AuthRoute, HttpListener, Pool};
use super::{DraftConfig, Protocol};
use crate::statement::{Line, Statement};
use crate::table::Table;
use crate::values::{number, text};

/// The columns of [`DEFAULTS`].
pub(crate) const PROGRAMS: [&str; 4] = ["nginx", "haproxy", "caddy", "traefik"];

/// An empty value leaves the key alone.
pub(crate) const DEFAULTS: &[(Place, &str, [&str; 4])] = &[
    (HttpListener, key!("timeouts.header"), ["1m", "1d", "1m", "1m"]),
    (HttpListener, key!("timeouts.body"), ["1m", "1d", "1d", "1d"]),
    (HttpListener, key!("timeouts.write"), ["1m", "1d", "1d", "1d"]),
    (HttpListener, key!("timeouts.response"), ["1m", "1d", "1d", "1d"]),
    (HttpListener, key!("idle_timeout"), ["", "", "1d", "1d"]),
    (HttpListener, key!("http.max_head_bytes"), ["32KiB", "", "1MiB", "1MiB"]),
    (HttpListener, key!("http.max_target_bytes"), ["", "15KiB", "64KiB", "64KiB"]),
    (HttpListener, key!("http.max_headers"), ["256", "", "256", "256"]),
    (AuthRoute, key!("forward_auth.timeout"), ["1m", "", "1d", ""]),
    (Pool, key!("connect_timeout"), ["1m", "1d", "", ""]),
];

/// The tables that a default applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    HttpListener,
    /// A route with `forward_auth`.
    AuthRoute,
    /// A pool for HTTP or TCP.
    Pool,
}

impl DraftConfig {
    pub(crate) fn add_defaults_of(&mut self, program: &str) {
        let Some(column) = PROGRAMS.iter().position(|own| *own == program) else { return };
        let line = Statement::new(program, &["default"], None);

        let mut udp_pools = BTreeSet::new();
        for listener in &mut self.listeners {
            let protocol = listener.protocol;
            if protocol == Protocol::Http {
                fill(&mut listener.table, HttpListener, column, &line);
            }
            for route in listener.routes_mut() {
                if protocol == Protocol::Udp {
                    udp_pools.extend(route.table.string(key!("pool")).map(str::to_owned));
                } else if route.table.has(key!("forward_auth")) {
                    fill(&mut route.table, AuthRoute, column, &line);
                }
            }
        }

        for pool in self.pools.iter_mut().filter(|pool| !udp_pools.contains(&pool.name)) {
            fill(&mut pool.table, Pool, column, &line);
        }
    }
}

fn fill(table: &mut Table, place: Place, column: usize, line: &Line) {
    for &(own, key, values) in DEFAULTS {
        let value = values[column];
        if own == place && !value.is_empty() && !table.has(key) {
            table.set(key, number(value).map_or_else(|| text(value), Value::from), line);
        }
    }
}
