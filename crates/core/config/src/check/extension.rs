//! Finds the extensions that a configuration names.

use evenkeel_http_filters::filter::Filter;

use crate::checked::{CUSTOM, Extensions, NamedExtension};
use crate::keys::{Key, Table, quoted};
use crate::read::{Item, Reader};

/// The value of a key, if it is `custom:NAME` instead of a built-in keyword.
pub(crate) fn custom_value<'a, T: Table, V>(
    reader: &Reader<'a, T>,
    key: Key<T, V>,
) -> Option<Item<'a>> {
    reader.item(key).filter(|item| item.value.as_str().is_some_and(|text| text.starts_with(CUSTOM)))
}

/// The extension that `item` names, among those of one `kind`.
pub(crate) fn find<T: ?Sized>(
    item: &Item<'_>,
    kind: &str,
    among: fn(&Extensions) -> &[NamedExtension<T>],
) -> Option<NamedExtension<T>> {
    let text = item.text()?;
    let name = text.strip_prefix(CUSTOM).unwrap_or(text);
    let known = item.cx.source.extensions().map(among).unwrap_or_default();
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

pub(crate) fn filters<T: Table, V>(
    reader: &Reader<'_, T>,
    key: Key<T, V>,
) -> Vec<NamedExtension<dyn Filter>> {
    reader.entries(key).iter().filter_map(|item| find(item, "filter", |all| &all.filters)).collect()
}
