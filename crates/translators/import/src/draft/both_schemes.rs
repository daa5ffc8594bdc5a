//! Finds the hosts that are served alike with and without TLS. Each is written as one site with two
//! listeners, so that a guard which the user adds covers both.

use std::collections::{HashMap, HashSet};

use super::{CERTBOT_FOLDER, Listener};
use crate::routes::Route;
use crate::site::Site;

/// The position of a listener in the draft, and that of a site in the listener.
type Position = (usize, usize);

#[derive(Default)]
pub(super) struct BothSchemes<'d> {
    /// For a site without TLS, its counterpart and that one's listener.
    counterparts: HashMap<Position, (&'d Site, &'d str)>,
    /// Those counterparts. The site without TLS is written, since it may have certbot's route too.
    left_out: HashSet<Position>,
}

impl<'d> BothSchemes<'d> {
    pub(super) fn find(listeners: &'d [Listener]) -> Self {
        let sites = listeners.iter().enumerate().flat_map(|(position, listener)| {
            let own = listener.sites.iter().enumerate().filter(|(_, site)| site.names_listener);
            own.map(move |(at, site)| ((position, at), listener, site))
        });
        let (plain, with_tls): (Vec<_>, Vec<_>) =
            sites.partition(|(_, listener, _)| listener.certificates.is_empty());
        let by_header: HashMap<_, _> = with_tls.iter().map(|one| (&one.2.header, one)).collect();

        let mut found = Self::default();
        for (position, _, site) in plain {
            let Some((other, listener, secure)) = by_header.get(&site.hosts[0]) else { continue };
            if serve_alike(site, secure) && found.left_out.insert(*other) {
                found.counterparts.insert(position, (*secure, listener.name.as_str()));
            }
        }
        found
    }

    pub(super) fn is_left_out(&self, position: Position) -> bool {
        self.left_out.contains(&position)
    }

    /// The site with TLS that this one also stands for, and the name of its listener.
    pub(super) fn counterpart(&self, position: Position) -> Option<(&'d Site, &'d str)> {
        self.counterparts.get(&position).copied()
    }
}

fn is_challenge_route(route: &Route) -> bool {
    route.table.string(key!("files.root")) == Some(CERTBOT_FOLDER)
}

fn serve_alike(plain: &Site, secure: &Site) -> bool {
    let routes: Vec<&Route> = plain.routes.iter().filter(|own| !is_challenge_route(own)).collect();
    let is_same = |(one, other): (&&Route, &Route)| {
        (&one.when, &one.table, one.order) == (&other.when, &other.table, other.order)
    };

    (&plain.hosts, &plain.keys, plain.shares_keys)
        == (&secure.hosts, &secure.keys, secure.shares_keys)
        && routes.len() == secure.routes.len()
        && routes.iter().zip(&secure.routes).all(is_same)
}
