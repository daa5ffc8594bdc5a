//! The filters `bwlim-in` and `bwlim-out`, which the action `set-bandwidth-limit` turns on.

use evenkeel_config::DataRate;

use super::sections::Proxy;
use crate::statement::{Line, Status};
use crate::table::Table;
use crate::values::{milliseconds, size, text};

/// The keys of a shared limit that are the same for all requests of a backend.
const CONSTANT_KEYS: [&str; 6] = ["be_id", "be_name", "fe_id", "fe_name", "int", "str"];

/// Translates a `rule` whose action has these `arguments`. A limit that cannot be translated only
/// needs a decision, since it keeps nobody out.
pub(super) fn translate(proxy: &Proxy, rule: &Line, arguments: &[&str], route: &mut Table) {
    if set_limit(proxy, rule, arguments, route).is_none() {
        note_untranslated(rule);
    }
}

pub(super) fn note_untranslated(rule: &Line) {
    rule.note(Status::Required, "this limit is not translated; see docs/guides/bandwidth.md");
}

fn set_limit(proxy: &Proxy, rule: &Line, arguments: &[&str], route: &mut Table) -> Option<()> {
    let (name, arguments) = arguments.split_first()?;
    let filter = proxy.all("filter bwlim-*").into_iter().find(|line| line.word(2) == *name)?;
    let options = filter.rest(3);
    let is_download = filter.word(1) == "bwlim-out";

    let key = option(&options, "key");
    let (limit, period) = match key {
        None => (
            option(arguments, "limit").or_else(|| option(&options, "default-limit"))?,
            option(arguments, "period").or_else(|| option(&options, "default-period"))?,
        ),
        Some(_) if option(&options, "table").is_some() => return None,
        Some(_) => (option(&options, "limit")?, table_period(proxy, is_download, route)?),
    };
    let bytes = size(limit)?.checked_mul(1_000)?.checked_div(milliseconds(period, 1)?)?;

    let (is_total, note) = match key {
        None => (false, "the limit is for all transfers of one client together"),
        Some("src") => (false, "each route counts separately"),
        Some(key) if CONSTANT_KEYS.contains(&key.split('(').next()?) => {
            (true, "each route counts separately, and its clients share the limit evenly")
        }
        Some(_) => return None,
    };
    let path = match (is_total, is_download) {
        (true, true) => key!("bandwidth.download"),
        (true, false) => key!("bandwidth.upload"),
        (false, true) => key!("bandwidth.client_download"),
        (false, false) => key!("bandwidth.client_upload"),
    };

    route.cite(filter);
    route.set(path, text(DataRate::of_bytes_per_second(bytes)), rule);
    rule.note(Status::Changed, note);
    Some(())
}

/// The period of the proxy's stick table, over which a shared limit counts.
fn table_period<'p>(proxy: &'p Proxy, is_download: bool, route: &mut Table) -> Option<&'p str> {
    let table = proxy.last("stick-table")?;
    let counter = if is_download { "bytes_out_rate(" } else { "bytes_in_rate(" };
    let period = table.words().into_iter().find_map(|word| word.split_once(counter))?.1;

    route.cite(table);
    period.split(')').next()
}

fn option<'w>(words: &[&'w str], name: &str) -> Option<&'w str> {
    let (pairs, _) = words.as_chunks::<2>();
    pairs.iter().find(|[key, _]| *key == name).map(|[_, value]| *value)
}

/// Moves the limits of a TCP listener's routes to the listener, since such routes have none. That needs
/// all routes that forward to have the same.
pub(super) fn move_to_listener<'t>(
    listener: &mut Table,
    routes: impl Iterator<Item = &'t mut Table>,
) {
    let mut limits = Vec::new();
    for route in routes {
        let limit = route.take(key!("bandwidth"));
        if route.has(key!("pool")) {
            limits.push(limit);
        }
    }

    if limits.windows(2).all(|pair| pair[0].pairs().eq(pair[1].pairs())) {
        limits.iter().for_each(|limit| listener.extend(limit));
    } else {
        limits.iter().filter_map(Table::source).for_each(note_untranslated);
    }
}
