//! Extensions: code of the embedding application that a configuration refers to by name.

use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;

use evenkeel_balance::{Picker, TargetIndex};
use evenkeel_http_filters::filter::{AsyncFilter, DynFilter, Filter, SyncAdapter};
use evenkeel_types::{Labels, PoolName, TargetAddr};

use crate::definition::quoted;
use crate::prelude::*;

#[doc(hidden)]
pub const FILTER: ValueKind = ValueKind::CustomSyntax { what: "the name of a filter" };

/// The prefix of an extension's name in keys that also accept built-in keywords.
pub(crate) const CUSTOM: &str = "custom:";

/// A way to choose targets: `algorithm = "custom:NAME"`.
pub trait CustomAlgorithm: Send + Sync + 'static {
    /// Builds a picker for two or more eligible targets of the same priority. Called on the control
    /// plane whenever the pool's targets, their weights or their statuses change. For a subset that a
    /// filter selects, it is called on the worker of the first such request after a change.
    fn build(&self, targets: &[EligibleTarget]) -> Picker;
}

/// A target that an algorithm may pick.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EligibleTarget {
    /// The index that identifies the target in a pick. Valid until the algorithm is built again.
    pub slot: TargetIndex,
    /// As configured.
    pub address: TargetAddr,
    /// Its share in relation to the others, with slow start applied; at least 1.
    pub weight: u16,
    /// From the configuration or from discovery.
    pub labels: Labels,
}

/// A way to probe targets: `health = { check = "custom:NAME" }`.
pub trait CustomCheck: Send + Sync + 'static {
    /// Probes a target at its first IP address, or its unix socket. Runs on the control plane's
    /// tokio runtime, must not block, and is dropped after `timeout`. An error, which is shown to
    /// operators, or a panic counts as a failed probe.
    fn check(&self, target: &TargetAddr) -> impl Future<Output = Result<(), BoxError>> + Send;
}

/// A discovery source: `discover = { custom = "NAME" }`.
///
/// To list targets with labels, implement it for [`LabeledTarget`] as `T`.
pub trait CustomDiscovery<T = DiscoveredTarget>: Send + Sync + 'static {
    /// Lists all targets of a pool. Called again `interval` after it has returned; it may also wait
    /// until something changes. Runs on the control plane's tokio runtime, and must not block.
    /// After an error or a panic, the last targets stay in use.
    fn list(&self, pool: &str) -> impl Future<Output = Result<Vec<T>, BoxError>> + Send;
}

/// A target from a discovery source. It is validated like one in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveredTarget {
    /// Such as `10.0.0.1:80`, `app.internal:80` or `unix:/run/app.sock`.
    pub address: String,
    /// Its share, 0 to 1,000.
    pub weight: u16,
    /// Lower numbers are preferred.
    pub priority: u16,
}

/// A target from a discovery source, with labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LabeledTarget {
    /// The target's address, weight and priority.
    pub target: DiscoveredTarget,
    /// What routes and filters select it by.
    pub labels: Labels,
}

impl From<DiscoveredTarget> for LabeledTarget {
    fn from(target: DiscoveredTarget) -> Self {
        Self { target, labels: Labels::default() }
    }
}

/// Any error from a custom check or discovery source.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A type-erased custom check or discovery source: an async function from `A` to `T`.
pub type AsyncCallback<A, T> =
    dyn Fn(A) -> Pin<Box<dyn Future<Output = Result<T, BoxError>> + Send>> + Send + Sync;

/// The extensions that a configuration may use. Of two with the same kind and name, the later one
/// counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extensions {
    #[doc(hidden)]
    pub algorithms: Vec<NamedExtension<dyn CustomAlgorithm>>,
    #[doc(hidden)]
    pub checks: Vec<NamedExtension<AsyncCallback<TargetAddr, ()>>>,
    #[doc(hidden)]
    pub discovery_sources: Vec<NamedExtension<AsyncCallback<PoolName, Vec<LabeledTarget>>>>,
    #[doc(hidden)]
    pub filters: Vec<NamedExtension<dyn DynFilter>>,
}

impl Extensions {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Allows `algorithm = "custom:NAME"` in pools.
    #[must_use]
    pub fn algorithm(mut self, name: &str, algorithm: impl CustomAlgorithm) -> Self {
        self.algorithms.push(NamedExtension::new(name, Arc::new(algorithm)));
        self
    }

    /// Allows `health = { check = "custom:NAME" }` in pools.
    #[must_use]
    pub fn check(mut self, name: &str, check: impl CustomCheck) -> Self {
        let check = Arc::new(check);
        let callback: Arc<AsyncCallback<TargetAddr, ()>> = Arc::new(move |target| {
            let check = Arc::clone(&check);
            Box::pin(async move { check.check(&target).await })
        });
        self.checks.push(NamedExtension::new(name, callback));
        self
    }

    /// Allows `discover = { custom = "NAME" }` in pools.
    #[must_use]
    pub fn discovery<T: Into<LabeledTarget>>(
        mut self,
        name: &str,
        discovery: impl CustomDiscovery<T>,
    ) -> Self {
        let discovery = Arc::new(discovery);
        let callback: Arc<AsyncCallback<PoolName, Vec<LabeledTarget>>> = Arc::new(move |pool| {
            let discovery = Arc::clone(&discovery);
            Box::pin(async move {
                let listed = discovery.list(pool.as_str()).await?;
                Ok(listed.into_iter().map(Into::into).collect())
            })
        });
        self.discovery_sources.push(NamedExtension::new(name, callback));
        self
    }

    /// Allows `filters = ["NAME"]` in HTTP listeners and their routes.
    #[must_use]
    pub fn filter(self, name: &str, filter: impl Filter) -> Self {
        self.async_filter(name, SyncAdapter(filter))
    }

    /// The same for a filter that waits, or sees bodies. Both kinds share their names.
    #[must_use]
    pub fn async_filter(mut self, name: &str, filter: impl AsyncFilter) -> Self {
        self.filters.push(NamedExtension::new(name, Arc::new(filter)));
        self
    }
}

/// An extension with its name. Equal only to its own clones.
pub struct NamedExtension<T: ?Sized> {
    word: Arc<str>,
    code: Arc<T>,
}

impl<T: ?Sized> NamedExtension<T> {
    fn new(name: &str, code: Arc<T>) -> Self {
        Self { word: format!("{CUSTOM}{name}").into(), code }
    }

    /// `NAME`.
    pub fn name(&self) -> &str {
        &self.word[CUSTOM.len()..]
    }

    /// `custom:NAME`.
    pub fn word(&self) -> &str {
        &self.word
    }
}

impl<T: ?Sized> Deref for NamedExtension<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.code
    }
}

impl<T: ?Sized> Clone for NamedExtension<T> {
    fn clone(&self) -> Self {
        Self { word: Arc::clone(&self.word), code: Arc::clone(&self.code) }
    }
}

impl<T: ?Sized> PartialEq for NamedExtension<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.code, &other.code)
    }
}

impl<T: ?Sized> Eq for NamedExtension<T> {}

impl<T: ?Sized> fmt::Debug for NamedExtension<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.word)
    }
}

/// The value of a key, if it is `custom:NAME` instead of a built-in keyword.
#[doc(hidden)]
pub fn custom_value<'a, T: Table, V>(reader: &Reader<'a, T>, key: Key<T, V>) -> Option<Item<'a>> {
    reader.item(key).filter(|item| item.value.as_str().is_some_and(|text| text.starts_with(CUSTOM)))
}

/// The extension that `item` names, among those of one `kind`.
#[doc(hidden)]
pub fn find<T: ?Sized>(
    item: &Item<'_>,
    kind: &str,
    among: fn(&Extensions) -> &[NamedExtension<T>],
) -> Option<NamedExtension<T>> {
    let text = item.text()?;
    let name = text.strip_prefix(CUSTOM).unwrap_or(text);
    let known = item.cx.source().extensions().map(among).unwrap_or_default();
    let found = known.iter().rfind(|one| one.name() == name);
    if found.is_none() {
        let advice = match known {
            [] => "only a program that uses Evenkeel as a library can add one: see docs/guides/library.md"
                .to_owned(),
            _ => {
                format!(
                    "it may be {}",
                    quoted(&known.iter().map(NamedExtension::name).collect::<Vec<_>>())
                )
            }
        };
        item.problem(format!("this program has no {kind} {name:?}"), Some(advice));
    }
    found.cloned()
}

#[doc(hidden)]
pub fn filters<T: Table, V>(
    reader: &Reader<'_, T>,
    key: Key<T, V>,
) -> Vec<NamedExtension<dyn DynFilter>> {
    reader.entries(key).iter().filter_map(|item| find(item, "filter", |all| &all.filters)).collect()
}
