//! The file with the orders, the chosen primaries and the generated secret. Its functions block.
//!
//! ```json
//! {"version": 1, "listeners": ["0.0.0.0:80"],
//!  "orders": [{"pool": "db", "target": "10.0.0.1:5432", "kind": "disabled", "since": 1800000000}],
//!  "primaries": {"db": {"address": "10.0.0.2:5432", "chosen_at": 1800000000, "held_since": null}},
//!  "primary_histories": {"db": {"last": "10.0.0.2:5432", "replaced": ["10.0.0.1:5432"], "rivals": []}},
//!  "secret": {"key": "…", "created": 1700000000}}
//! ```

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_disk::{FileAccess, write_state};
use evenkeel_state::{
    DatedOrder, GeneratedSecret, Order, OrderKind, PrimaryChoice, PrimaryHistory, SubjectIdentity,
};
use serde::{Deserialize, Serialize};

use crate::startup::error::StartError;

pub(super) const EXTENSION: &str = "orders";
const VERSION: u64 = 1;

/// What the file holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Content {
    /// The addresses by which a balancer is recognized after its configuration file has moved.
    pub(super) listeners: Vec<String>,
    pub(super) orders: Vec<DatedOrder>,
    pub(super) primaries: BTreeMap<String, PrimaryChoice>,
    pub(super) primary_histories: BTreeMap<String, PrimaryHistory>,
    pub(super) secret: Option<GeneratedSecret>,
}

#[derive(Serialize, Deserialize)]
struct Json {
    version: u64,
    listeners: Vec<String>,
    orders: Vec<JsonOrder>,
    primaries: BTreeMap<String, JsonPrimary>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    primary_histories: BTreeMap<String, JsonHistory>,
    secret: Option<JsonSecret>,
}

#[derive(Deserialize)]
struct JsonVersion {
    version: u64,
}

#[derive(Serialize, Deserialize)]
struct JsonOrder {
    pool: String,
    target: Option<String>,
    #[serde(with = "JsonKind")]
    kind: OrderKind,
    since: i64,
    #[serde(default)]
    discovered: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    target_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    route: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    siblings: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "OrderKind", rename_all = "lowercase")]
enum JsonKind {
    Draining,
    Drained,
    Disabled,
    Maintenance,
    Paused(u16),
}

#[derive(Serialize, Deserialize)]
struct JsonPrimary {
    address: String,
    chosen_at: Option<i64>,
    held_since: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct JsonHistory {
    last: Option<String>,
    replaced: Vec<String>,
    rivals: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct JsonSecret {
    key: String,
    created: i64,
}

impl Content {
    /// Whether a start without the file would be the same.
    pub(super) fn is_empty(&self) -> bool {
        self.orders.is_empty()
            && self.primaries.is_empty()
            && self.primary_histories.is_empty()
            && self.secret.is_none()
    }
}

/// `None` if there is no file. That includes a default folder that is closed to this user, who cannot
/// have written there.
pub(super) fn read(path: &Path) -> Result<Option<Content>, StartError> {
    if !path.is_file() {
        return Ok(None);
    }
    let text = crate::config::loader::read_regular(path, MAX_FILE_BYTES).map_err(io::Error::other);
    let content = text.and_then(|text| parse(&text));
    content.map(Some).map_err(|error| StartError::Orders(path.to_owned(), error))
}

pub(super) fn write(path: &Path, content: &Content) -> io::Result<()> {
    write_state(path, &print(content)?, FileAccess::Owner)
}

fn print(content: &Content) -> io::Result<String> {
    let Content { listeners, orders, primaries, primary_histories, secret } = content.clone();
    let order = |DatedOrder { order, since, is_discovered, identity }| {
        let SubjectIdentity { target_name, route, siblings } = identity;
        let Order { pool, target, kind } = order;
        JsonOrder {
            pool,
            target,
            kind,
            since,
            discovered: is_discovered,
            target_name,
            route,
            siblings,
        }
    };
    let primary = |(pool, PrimaryChoice { address, chosen_at, held_since })| {
        (pool, JsonPrimary { address, chosen_at, held_since })
    };
    let history = |(pool, PrimaryHistory { last, replaced, rivals })| {
        (pool, JsonHistory { last, replaced, rivals })
    };
    let json = Json {
        version: VERSION,
        listeners,
        orders: orders.into_iter().map(order).collect(),
        primaries: primaries.into_iter().map(primary).collect(),
        primary_histories: primary_histories.into_iter().map(history).collect(),
        secret: secret.map(|own| JsonSecret { key: own.key.reveal(), created: own.created }),
    };
    Ok(serde_json::to_string_pretty(&json)? + "\n")
}

fn parse(text: &str) -> io::Result<Content> {
    let JsonVersion { version } = serde_json::from_str(text)?;
    if version != VERSION {
        return Err(io::Error::other(format!("its version is {version}, not {VERSION}")));
    }

    let Json { listeners, orders, primaries, primary_histories, secret, .. } =
        serde_json::from_str(text)?;
    let order =
        |JsonOrder { pool, target, kind, since, discovered, target_name, route, siblings }| {
            DatedOrder {
                order: Order { pool, target, kind },
                since,
                is_discovered: discovered,
                identity: SubjectIdentity { target_name, route, siblings },
            }
        };
    let primary = |(pool, JsonPrimary { address, chosen_at, held_since })| {
        (pool, PrimaryChoice { address, chosen_at, held_since })
    };
    let history = |(pool, JsonHistory { last, replaced, rivals })| {
        (pool, PrimaryHistory { last, replaced, rivals })
    };
    let secret = secret.map(|JsonSecret { key, created }| {
        key.parse().map(|key| GeneratedSecret { key, created }).map_err(io::Error::other)
    });
    Ok(Content {
        listeners,
        orders: orders.into_iter().map(order).collect(),
        primaries: primaries.into_iter().map(primary).collect(),
        primary_histories: primary_histories.into_iter().map(history).collect(),
        secret: secret.transpose()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = r#"{"version": 1, "listeners": ["0.0.0.0:80"], "orders": [
        {"pool": "db", "target": "10.0.0.1:5432", "kind": "disabled", "since": 5, "discovered": true,
         "target_name": "old", "route": 18446744073709551615, "siblings": [7]},
        {"pool": "app", "target": null, "kind": {"paused": 30}, "since": 6, "discovered": false}],
        "primaries": {"db": {"address": "10.0.0.2:5432", "chosen_at": 4, "held_since": null}},
        "primary_histories": {"db": {"last": "name new", "replaced": ["name old"], "rivals": ["a:1"]}},
        "secret": {"key": "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA", "created": 1}}"#;

    #[test]
    fn version_1_is_read_whole_and_nothing_else_is() {
        let content = parse(VERSION_1).unwrap();
        assert_eq!(content.orders[1].order.kind, OrderKind::Paused(30));

        let json = |text: &str| text.parse::<serde_json::Value>().unwrap();
        assert_eq!(json(&print(&content).unwrap()), json(VERSION_1));

        for (from, to) in [(": 1,", ": 2,"), ("disabled", "other"), ("AAAA", "!"), ("}}", "")] {
            parse(&VERSION_1.replacen(from, to, 1)).expect_err(from);
        }
    }
}
