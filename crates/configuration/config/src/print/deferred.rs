//! The text of an earlier configuration, whose routes and pools are printed only when necessary.
//!
//! Printing 10,000 sites takes longer than reloading them. So a revision only refers to the routes
//! and pools that the running configuration still has. Any other is printed, because its text takes a
//! fraction of its memory, and holds no secret.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use evenkeel_types::ListenerName;

use super::{Part, append, parts};
use crate::{Config, Pool, Route};

/// What [`to_toml`](super::to_toml) returns for a configuration.
#[derive(Debug, Clone)]
pub struct DeferredText(Vec<Piece>);

#[derive(Debug, Clone)]
enum Piece {
    Text(Arc<str>),
    Route(ListenerName, Arc<Route>),
    Pool(Arc<Pool>),
}

/// Prints the routes and pools of these texts that `running` does not have, and releases them.
pub fn print_unshared(texts: Vec<&mut DeferredText>, running: &Config) {
    let routes = running.listeners.iter().flat_map(|listener| listener.routes());
    let routes: HashSet<_> = routes.map(Arc::as_ptr).collect();
    let pools: HashSet<_> = running.pools.iter().map(Arc::as_ptr).collect();

    // Several revisions usually have the same route or pool, which is printed once for all.
    let mut route_texts = HashMap::new();
    let mut pool_texts = HashMap::new();

    for piece in texts.into_iter().flat_map(|text| &mut text.0) {
        let text = match &*piece {
            Piece::Route(listener, route) if !routes.contains(&Arc::as_ptr(route)) => {
                let key = (listener.clone(), Arc::as_ptr(route));
                route_texts.entry(key).or_insert_with(|| piece.text())
            }
            Piece::Pool(pool) if !pools.contains(&Arc::as_ptr(pool)) => {
                pool_texts.entry(Arc::as_ptr(pool)).or_insert_with(|| piece.text())
            }
            _ => continue,
        };
        *piece = Piece::Text(Arc::clone(text));
    }
}

impl DeferredText {
    /// Prints everything but the routes and pools.
    pub fn of(config: &Config) -> Self {
        Self(parts(config).into_iter().map(Piece::of).collect())
    }

    /// The whole text.
    pub fn to_toml(&self) -> String {
        let mut out = String::new();
        for piece in &self.0 {
            append(&mut out, &piece.text());
        }
        out
    }
}

impl From<&str> for DeferredText {
    fn from(text: &str) -> Self {
        Self(vec![Piece::Text(text.into())])
    }
}

impl Piece {
    fn of(part: Part<'_>) -> Self {
        match part {
            Part::Route(listener, route) => Self::Route(listener.clone(), Arc::clone(route)),
            Part::Pool(pool) => Self::Pool(Arc::clone(pool)),
            Part::Tables(_) => Self::Text(part.text().into()),
        }
    }

    fn text(&self) -> Arc<str> {
        match self {
            Self::Text(text) => Arc::clone(text),
            Self::Route(listener, route) => Part::Route(listener, route).text().into(),
            Self::Pool(pool) => Part::Pool(pool).text().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::reuse_tests::{reload, sites};
    use crate::to_toml;

    #[test]
    fn only_what_is_no_longer_running_is_printed_and_the_text_stays_the_same() {
        let earlier = reload(&Config::default(), &sites(0..3));
        let running = reload(&earlier, &sites(1..3));
        let removed = Arc::downgrade(&earlier.pools[0]);
        let expected = to_toml(&earlier);

        let mut texts = [DeferredText::of(&earlier), DeferredText::of(&earlier)];
        drop(earlier);
        assert_eq!(texts[0].to_toml(), expected);

        print_unshared(texts.iter_mut().collect(), &running);

        assert_eq!(removed.strong_count(), 0);
        for text in texts {
            let deferred = text.0.iter().filter(|piece| !matches!(piece, Piece::Text(_)));
            assert_eq!(deferred.count(), 6, "two sites, each with two routes and a pool");
            assert_eq!(text.to_toml(), expected);
        }
    }
}
