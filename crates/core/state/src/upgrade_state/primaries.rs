//! Records of what pools know about their present and former primaries.

use std::collections::BTreeMap;

use crate::orders::PrimaryHistory;

/// Followed by the pool, a field of its [`PrimaryHistory`], and one server.
const PRIMARY: &str = "primary";

pub(super) fn export(all: &BTreeMap<String, PrimaryHistory>) -> Vec<String> {
    let mut records = Vec::new();
    for (pool, PrimaryHistory { last, replaced, rivals }) in all {
        for (field, keys) in
            [("last", last.as_slice()), ("replaced", &replaced[..]), ("rival", &rivals[..])]
        {
            records.extend(keys.iter().map(|key| format!("{PRIMARY}\n{pool}\n{field}\n{key}")));
        }
    }
    records
}

pub(super) fn parse(records: &[&str]) -> BTreeMap<String, PrimaryHistory> {
    let mut all: BTreeMap<String, PrimaryHistory> = BTreeMap::new();
    for record in records.iter().filter(|record| record.starts_with(PRIMARY)) {
        let fields: Vec<_> = record.split('\n').collect();
        let [PRIMARY, pool, field, key] = fields[..] else { continue };

        let history = all.entry(pool.to_owned()).or_default();
        match field {
            "last" => history.last = Some(key.to_owned()),
            "replaced" => history.replaced.push(key.to_owned()),
            "rival" => history.rivals.push(key.to_owned()),
            _ => {}
        }
    }
    all
}
