//! Leaves out the keys that have our default value.

use std::sync::LazyLock;

use evenkeel_config::{DefaultValue, KeyDefinition, Section, Value, all_sections};

use crate::table::{Block, Origin};
use crate::values::{duration, list, text};

/// Writing any other key may turn its table on, or override an inherited value.
const OMITTED: [&str; 8] = [
    key!("workers"),
    key!("timeouts"),
    key!("http"),
    key!("idle_timeout"),
    key!("tls.min_version"),
    key!("retry"),
    key!("passive"),
    key!("algorithm"),
];

/// What a block describes.
#[derive(Clone, Copy)]
pub(crate) enum Owner {
    Process,
    Listener,
    Route,
    Pool,
    Target,
}

pub(super) fn omit(block: &mut Block) {
    let owner = match block.origin {
        Origin::Process => Owner::Process,
        Origin::Listener => Owner::Listener,
        Origin::Pool(_) => Owner::Pool,
        _ => return,
    };

    block.items.retain(|item| {
        !OMITTED.iter().any(|path| item.key.is_within(path))
            || default_of(owner, item.key.path).as_ref() != Some(&item.value)
    });
}

/// `key` may have dots.
pub(crate) fn definition(owner: Owner, key: &str) -> Option<&'static KeyDefinition> {
    static SECTIONS: LazyLock<Vec<&Section>> = LazyLock::new(all_sections);
    let path = match owner {
        Owner::Process => "",
        Owner::Listener => key!("listener.NAME"),
        Owner::Route => key!("listener.NAME.route"),
        Owner::Pool => key!("pool.NAME"),
        Owner::Target => key!("pool.NAME.targets"),
    };

    let mut names = key.split('.');
    let first = SECTIONS.iter().find(|section| section.path == path)?.key(names.next()?)?;
    names.try_fold(first, |table, name| table.kind.section()?.key(name))
}

fn default_of(owner: Owner, key: &str) -> Option<Value> {
    match definition(owner, key)?.default_value {
        DefaultValue::Required | DefaultValue::Absent => None,
        DefaultValue::Flag(is_on) => Some(is_on.into()),
        DefaultValue::Number(number) => Some(number.into()),
        DefaultValue::Time(time) => Some(duration(time.as_millis().try_into().ok()?)),
        DefaultValue::Text(word) => Some(text(word)),
        DefaultValue::Texts(words) => Some(list(words)),
    }
}
