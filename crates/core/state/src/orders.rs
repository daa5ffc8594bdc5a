//! What an operator has ordered and what the process has chosen, in the form in which they outlast it.

use evenkeel_tls::{TokenKey, sha256};

/// An admin state of a pool, or of one of its targets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Order {
    /// The name of the pool.
    pub pool: String,
    /// The address of the target; `None` for the whole pool.
    pub target: Option<String>,
    /// What was ordered.
    pub kind: OrderKind,
}

/// What can be ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OrderKind {
    /// Only clients with affinity still arrive.
    Draining,
    /// The drain is complete, so those go elsewhere too.
    Drained,
    /// The target gets nothing.
    Disabled,
    /// The pool is in maintenance.
    Maintenance,
    /// The pool holds each request for at most this many seconds.
    Paused(u16),
}

/// An [`Order`] that is in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatedOrder {
    /// The order.
    pub order: Order,
    /// When it was given, in seconds since 1970.
    pub since: i64,
    /// Its subject comes from a source, such as Docker or an agent, and so may appear after a start.
    pub is_discovered: bool,
    /// How its subject is found under another name or address.
    pub identity: SubjectIdentity,
}

/// What stays the same when the subject of an order changes its name or address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SubjectIdentity {
    /// The name of a discovered target, such as a container or an agent, if no other target has it.
    pub target_name: Option<String>,
    /// A hash of the route of a site within which the pool is written.
    pub route: Option<u64>,
    /// The same of the site's other routes whose pools may get this pool's name once its route is removed.
    pub siblings: Vec<u64>,
}

/// The target that a pool with a single primary uses. Times are in seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrimaryChoice {
    /// The address of the target.
    pub address: String,
    /// When it was chosen; `None` if it was only the first of several at a start.
    pub chosen_at: Option<i64>,
    /// Since when this node has seen it work without an interruption; `None` if it does not now.
    pub held_since: Option<i64>,
}

/// What a pool with a single primary knows about its servers. Each is given by its address, or as
/// `name NAME` if it is an agent or a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrimaryHistory {
    /// The last one that it has used.
    pub last: Option<String>,
    /// Those that it has used before, and that have not been replicas since.
    pub replaced: Vec<String>,
    /// Those that have claimed the role beside the one in use, without having been replicas.
    pub rivals: Vec<String>,
}

/// The secret for affinity cookies, passes and logins that have none of their own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GeneratedSecret {
    /// The key.
    pub key: TokenKey,
    /// When it was generated, in seconds since 1970.
    pub created: i64,
}

impl PrimaryChoice {
    /// Whether this choice of one node prevails over that of another.
    ///
    /// The later choice prevails if the other node was away when it was made. If that node has seen its
    /// own primary work all the time, the later choice came from a fault of the path, and the earlier one
    /// prevails.
    pub fn prevails_over(&self, other: &Self) -> bool {
        let was_away = |node: &Self, at: Option<i64>| {
            at.is_some_and(|at| node.held_since.is_none_or(|since| at < since))
        };
        let seniority = |node: &Self| node.held_since.unwrap_or(i64::MAX);

        match self.chosen_at.cmp(&other.chosen_at) {
            std::cmp::Ordering::Greater => was_away(other, self.chosen_at),
            std::cmp::Ordering::Less => !was_away(self, other.chosen_at),
            std::cmp::Ordering::Equal => {
                (seniority(self), &self.address) < (seniority(other), &other.address)
            }
        }
    }
}

impl GeneratedSecret {
    /// A number that reveals nothing about it. Connected nodes have the same, also after a restart.
    pub fn fingerprint(&self) -> u64 {
        let digest = sha256(format!("fingerprint {}", self.key.reveal()).as_bytes());
        u64::from_str_radix(&digest[..12], 16).unwrap_or_default()
    }

    /// Whether nodes agree on this secret rather than the other: the older one has signed more cookies.
    pub fn prevails_over(&self, other: &Self) -> bool {
        (self.created, self.key.reveal()) < (other.created, other.key.reveal())
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_types::SplitMix64;

    use super::*;

    fn choice(address: &str, chosen_at: Option<i64>, held_since: Option<i64>) -> PrimaryChoice {
        PrimaryChoice { address: address.to_owned(), chosen_at, held_since }
    }

    #[test]
    fn the_node_that_has_seen_the_failover_prevails() {
        let current = |held_since| choice("new", Some(100), Some(held_since));
        for (situation, own, other) in [
            ("a restart without state", current(100), choice("old", None, Some(300))),
            ("a node that was off", current(100), choice("old", Some(5), None)),
            ("that node starts first", current(310), choice("old", Some(5), Some(300))),
            ("a new node starts first", current(310), choice("old", None, Some(300))),
            ("a path that has failed", current(100), choice("old", Some(200), Some(200))),
        ] {
            assert!(own.prevails_over(&other), "{situation}");
        }
    }

    #[test]
    fn of_two_choices_exactly_one_prevails() {
        let mut random = SplitMix64::new(1);
        let mut time = || random.below(5).checked_sub(1).map(u64::cast_signed);
        for _ in 0..2_000 {
            let [one, other] = ["a", "b"].map(|address| choice(address, time(), time()));
            assert_ne!(one.prevails_over(&other), other.prevails_over(&one), "{one:?} {other:?}");
        }
    }
}
