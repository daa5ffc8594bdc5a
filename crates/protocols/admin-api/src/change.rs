//! Requests for changes.
//!
//! If a field is present, it must have a value: null is rejected, unless it has a meaning of its
//! own. Silently treating an empty field as "not set" can cause an outage.

pub(crate) mod ban;
pub(crate) mod cache;
pub(crate) mod deployment;
pub(crate) mod mute;

use serde::{Deserialize, Deserializer, Serialize};

use crate::keywords::keyword_enum;

keyword_enum! {
    /// The state that an operator wants for a target.
    Duty {
        /// Use it normally.
        Enabled "enabled",
        /// Finish its work and keep its clients with affinity, but send it nothing else.
        Draining "draining",
        /// Send it nothing.
        Disabled "disabled",
    }
}

/// The body of `POST pools/{pool}/targets`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewTarget {
    /// `HOST:PORT`, `[IPV6]:PORT` or `unix:/path`.
    #[cfg_attr(feature = "openapi", schema(examples("10.0.0.7:8080")))]
    pub address: String,
    /// Shown beside its address: up to 64 letters, digits, `-`, `_` or `.`.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub name: Option<String>,
    /// What routes, scripts and filters select it by, such as `{"shard": "a"}`.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub labels: std::collections::BTreeMap<String, String>,
    /// Its share of the traffic, 0 to 1000; 1 by default.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 1000))]
    pub weight: Option<u16>,
    /// Lower numbers are preferred, 0 to 1000; 0 by default.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 1000))]
    pub priority: Option<u16>,
    /// The most concurrent requests or connections, 1 to 10,000,000; unlimited by default.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 10_000_000))]
    pub max_connections: Option<u32>,
    /// Also write the change to the configuration file; its comments are kept.
    #[serde(default, skip_serializing_if = "is_false")]
    pub save: bool,
}

/// The body of `PATCH pools/{pool}/targets/{target}`; missing fields stay unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct EditTarget {
    /// New share, 0 to 1000; 0 drains.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 1000))]
    pub weight: Option<u16>,
    /// New priority, 0 to 1000; lower is preferred.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 1000))]
    pub priority: Option<u16>,
    /// New limit, 1 to 10,000,000; null removes it.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>, minimum = 1, maximum = 10_000_000))]
    pub max_connections: Option<Option<u32>>,
    /// The new state. It lasts until it is changed, also across restarts, and is not part of the
    /// file.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub state: Option<Duty>,
    /// Also write weight, priority and limit to the configuration file; its comments are kept.
    #[serde(default, skip_serializing_if = "is_false")]
    pub save: bool,
}

impl EditTarget {
    /// Whether it requests no change at all.
    pub fn is_empty(&self) -> bool {
        let Self { weight, priority, max_connections, state, save: _ } = self;
        weight.is_none() && priority.is_none() && max_connections.is_none() && state.is_none()
    }
}

/// The body of `PATCH pools/{pool}`; missing fields stay unchanged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct EditPool {
    /// Whether to serve only clients with affinity.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub draining: Option<bool>,
    /// Whether to reject all new work with the reason `maintenance`.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub maintenance: Option<bool>,
}

/// What a new configuration changes, or would change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Plan {
    /// The changes in a few sentences, by site; only in a dry run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub summary: Vec<String>,
    /// One line per change; empty if both are equivalent.
    pub changes: Vec<String>,
    /// Whether some of them take effect only after a restart.
    pub needs_restart: bool,
    /// Oddities in the configuration that are probably mistakes, with their positions. They have no
    /// other effect.
    #[serde(default)]
    pub hints: Vec<String>,
    /// Pools that clients are sent to although no target is available, and deployments that end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The certificate files that a reload could not use. The rest of the configuration is in
    /// force, and so is the last valid content of these files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificate_errors: Vec<String>,
    /// The kinds of faults among `certificate_errors`; only in the response to a reload that has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub file_faults: Option<FileFaults>,
    /// What clients would notice of the changes; only in a dry run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Effect>,
    /// Where clients may enter that are rejected now, in one sentence each; only in a dry run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wider_access: Vec<String>,
    /// In how many seconds it is undone, unless it is confirmed; omitted if it needs no
    /// confirmation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub rollback_in_s: Option<u64>,
    /// The revision of the fleet that has this change; omitted if it was made only on this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub fleet_revision: Option<u64>,
}

/// What is wrong with the files that a reload could not use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FileFaults {
    /// Whether one of the files is a list of addresses or a database of countries.
    pub list_or_database: bool,
    /// Whether the balancer's user may not read one of the files.
    pub permission_denied: bool,
}

/// One consequence of a new configuration for the traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Effect {
    /// What happens.
    pub kind: EffectKind,
    /// To what: an address, `LISTENER`, `LISTENER/ROUTE`, `POOL` or `POOL/TARGET`.
    pub subject: String,
    /// The same in a sentence, with the current stats.
    pub text: String,
}

keyword_enum! {
    /// What a new configuration does to the traffic.
    EffectKind {
        /// Clients are accepted at an address.
        AddressOpens "address-opens",
        /// An address stops accepting clients.
        AddressCloses "address-closes",
        /// The open connections of a listener end, because it is removed or changes its protocol.
        ListenerDrains "listener-drains",
        /// A route is added, removed, or gets another destination.
        RouteMoves "route-moves",
        /// All clients get a full budget under a rate limit.
        LimitResets "limit-resets",
        /// A target begins to get traffic.
        TargetJoins "target-joins",
        /// A target gets no new clients.
        TargetDrains "target-drains",
        /// A pool forgets which client belongs to which target.
        AffinityResets "affinity-resets",
    }
}

/// An earlier configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Revision {
    /// How many steps back it is: 1 is the one before the current one.
    pub steps: usize,
    /// When it was replaced (RFC 3339, UTC).
    pub until: String,
    /// What was changed then: the first ten lines, and how many more there were.
    pub changes: Vec<String>,
}

/// Deserializes a field that is present: null is rejected, unless `T` allows it.
pub(crate) fn non_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands fields over by reference")]
fn is_false(flag: &bool) -> bool {
    !flag
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(text: &str) -> Result<EditTarget, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    #[test]
    fn a_limit_is_kept_set_or_removed() {
        assert_eq!(edit("{}").unwrap().max_connections, None);
        assert_eq!(edit(r#"{"max_connections": 5}"#).unwrap().max_connections, Some(Some(5)));
        assert_eq!(edit(r#"{"max_connections": null}"#).unwrap().max_connections, Some(None));
    }

    #[test]
    fn omitted_fields_are_not_serialized_and_a_removed_limit_is_null() {
        let lift = EditTarget {
            max_connections: Some(None),
            state: Some(Duty::Draining),
            ..Default::default()
        };
        let text = serde_json::to_string(&lift).unwrap();
        assert_eq!(text, r#"{"max_connections":null,"state":"draining"}"#);
        assert_eq!(edit(&text).unwrap(), lift);
        let new = NewTarget { address: "a:1".into(), ..Default::default() };
        assert_eq!(serde_json::to_string(&new).unwrap(), r#"{"address":"a:1"}"#);
    }

    #[test]
    fn null_and_unknown_fields_are_rejected() {
        for text in [
            r#"{"weight": null}"#,
            r#"{"priority": null}"#,
            r#"{"state": null}"#,
            r#"{"save": null}"#,
            r#"{"wieght": 1}"#,
            r#"{"weight": 1, "weight": 2}"#,
            r#"{"state": "asleep"}"#,
            r#"{"state": {"draining": null}}"#,
            r#"{"state": 1}"#,
        ] {
            assert!(edit(text).is_err(), "{text}");
        }
        for text in
            [r#"{"address": null}"#, r#"{}"#, r#"{"address": "a:1", "max_connections": null}"#]
        {
            assert!(serde_json::from_str::<NewTarget>(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_edit_without_changes_is_empty() {
        assert!(edit(r#"{"save": true}"#).unwrap().is_empty());
        assert!(!edit(r#"{"max_connections": null}"#).unwrap().is_empty());
    }
}
