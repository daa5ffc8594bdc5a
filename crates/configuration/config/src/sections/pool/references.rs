//! Pools by name: finds names without a pool, and pools that nothing uses.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use evenkeel_types::PoolName;

use crate::Pool;
use evenkeel_schema::definition::Table;
use evenkeel_schema::diagnostics::suggest::nearest;
use evenkeel_schema::read::{NamedSection, PoolReference, ReadContext, Reader};

/// Reports each unknown name once, and hints at pools that nothing uses.
pub(crate) fn check<T: Table>(
    cx: &ReadContext<'_>,
    tops: &[Reader<'_, T>],
    pools: &[NamedSection<'_, Arc<Pool>>],
    uses: &[PoolReference],
) {
    let known: HashSet<&str> = pools.iter().map(|pool| pool.name).collect();
    let used: HashSet<&str> = uses.iter().map(|using| using.name.as_str()).collect();
    for pool in pools.iter().filter(|pool| !used.contains(pool.name)) {
        let message = format!("no listener or route uses the pool {:?}", pool.name);
        cx.hint(
            &pool.position,
            message,
            "name the pool in a listener or a route, or remove the pool",
        );
    }
    // The missing pool may be in a file that could not be read.
    if cx.is_incomplete.get() {
        return;
    }
    let mut missing: Vec<&PoolReference> = Vec::new();
    let mut times: HashMap<&str, usize> = HashMap::new();
    for using in uses.iter().filter(|using| !known.contains(using.name.as_str())) {
        let count = times.entry(&using.name).or_default();
        *count += 1;
        if *count == 1 {
            missing.push(using);
        }
    }
    for using in
        missing.into_iter().filter(|using| !tops.iter().any(|top| top.has_stray_table(&using.name)))
    {
        unknown(cx, using, times.get(using.name.as_str()).copied().unwrap_or(1), pools);
    }
}

fn unknown(
    cx: &ReadContext<'_>,
    PoolReference { name, position }: &PoolReference,
    times: usize,
    pools: &[NamedSection<'_, Arc<Pool>>],
) {
    if let Err(error) = PoolName::new(name) {
        return cx.problem(position, format!("{name:?} cannot be a name: {error}"), None);
    }
    let near = if cx.is_full() { None } else { nearest(name, pools.iter().map(|pool| pool.name)) };
    let advice = near.map_or_else(
        || format!("add [pool.{name}] with its targets"),
        |near| format!("did you mean {near:?}?"),
    );
    let often =
        if times > 1 { format!(", which is used in {times} places") } else { String::new() };
    cx.problem(position, format!("there is no pool {name:?}{often}"), Some(advice));
}
