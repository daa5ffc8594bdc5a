//! Converts first-match lists of networks to our `allow` and `deny`.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::request_set::{MAX_NETWORKS, RequestSet};
use crate::routes::RequestCase;
use crate::statement::{Line, Status};
use crate::table::Table;
use crate::values::list;

/// Reads an address, `10.0.0.0/8` or `10.0.0.0/255.0.0.0`. Not `::ffff:10.0.0.1`, whose meaning
/// differs among programs.
pub(crate) fn network(word: &str) -> Option<IpNet> {
    let net = match word.split_once('/') {
        None => word.parse::<IpAddr>().ok()?.into(),
        Some((address, mask)) => match mask.parse::<Ipv4Addr>() {
            Ok(mask) => Ipv4Net::with_netmask(address.parse().ok()?, mask).ok()?.into(),
            Err(_) => IpNet::new(address.parse().ok()?, mask.parse().ok()?).ok()?,
        },
    };
    (net.addr().to_canonical() == net.addr()).then(|| net.trunc())
}

/// All addresses.
pub(crate) fn all_networks() -> Vec<IpNet> {
    vec![Ipv4Net::default().into(), Ipv6Net::default().into()]
}

/// An access list, built rule by rule. Clients that match no rule are admitted.
#[derive(Debug, Default)]
pub(crate) struct AccessRules {
    allowed: Vec<IpNet>,
    denied: Vec<IpNet>,
    /// Whether all others are admitted, once a rule has said so.
    others: Option<bool>,
    lines: Vec<Line>,
}

impl AccessRules {
    /// Adds a rule for these networks, or for all clients.
    pub(crate) fn push(&mut self, admits: bool, networks: Option<&[IpNet]>, line: &Line) {
        if self.others.is_some() {
            return;
        }
        self.lines.push(line.clone());
        match networks {
            None => self.others = Some(admits),
            Some(networks) if admits => self.allowed.extend(networks),
            // Our `deny` wins over `allow`, so what was allowed earlier must be cut out.
            Some(networks) => self.denied.extend(without(networks, &self.allowed)),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.denied.is_empty() && self.others != Some(false)
    }

    /// The admitted networks, as a single list.
    pub(crate) fn admitted(&self) -> Vec<IpNet> {
        without(
            &if self.others == Some(false) { self.allowed.clone() } else { all_networks() },
            &self.denied,
        )
    }

    /// Whether `allow` and `deny` can hold these rules.
    pub(crate) fn fits(&self) -> bool {
        IpNet::aggregate(&self.denied).len() <= MAX_NETWORKS
            && (self.others != Some(false) || IpNet::aggregate(&self.allowed).len() <= MAX_NETWORKS)
    }

    /// Writes the rules into `table` if they fit, and else lets routes select the clients. Returns
    /// the rejection for those that are not admitted.
    pub(crate) fn apply(&self, case: &mut RequestCase, table: &mut Table) -> Result<(), Table> {
        let Some(last) = self.lines.last().filter(|_| !self.fits()) else {
            self.write(table);
            return Ok(());
        };
        let mut is_in =
            |networks| case.holds(&RequestSet::networks(&IpNet::aggregate(networks)), last);
        if is_in(&self.denied) || (self.others == Some(false) && !is_in(&self.allowed)) {
            // The lines are too many to repeat above each route.
            self.lines.iter().for_each(|line| drop(line.cite()));
            return Err(Table::response(403, last));
        }
        Ok(())
    }

    pub(crate) fn write(&self, table: &mut Table) {
        let Some(last) = self.lines.last().filter(|_| !self.is_open()) else { return };
        self.lines.iter().for_each(|line| table.cite(line));
        if !self.fits() {
            last.note(Status::Closed, "a listener's lists can have 1,000 networks");
            return table.set(key!("allow"), Vec::<String>::new(), last);
        }
        if self.others == Some(false) {
            table.set(key!("allow"), list(IpNet::aggregate(&self.allowed)), last);
        }
        if !self.denied.is_empty() {
            table.set(key!("deny"), list(IpNet::aggregate(&self.denied)), last);
        }
    }
}

fn without(networks: &[IpNet], holes: &[IpNet]) -> Vec<IpNet> {
    fn cut(net: IpNet, holes: &[IpNet], left: &mut Vec<IpNet>) {
        if holes.iter().any(|hole| hole.contains(&net)) {
            return;
        }
        let inner: Vec<_> = holes.iter().copied().filter(|hole| net.contains(hole)).collect();
        if inner.is_empty() {
            return left.push(net);
        }
        net.subnets(net.prefix_len() + 1)
            .into_iter()
            .flatten()
            .for_each(|half| cut(half, &inner, left));
    }
    let mut left = Vec::new();
    networks.iter().for_each(|net| cut(*net, holes, &mut left));
    left.sort();
    left
}
