//! The ports on loopback at which a kept original listens.
//!
//! Evenkeel and the original get the result of a new import at different times. So a port must never
//! lead to the servers of other addresses than before. The copy records its ports in comments, including
//! those that are no longer used, and the next import reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// The copy listens on ports from here on. They are below the range of ephemeral ports.
const FIRST_PORT: u16 = 28_100;
/// How many ports in a row the original must not name.
const PORT_RANGE: u16 = 100;
const MAX_PORT_RANGES: u16 = 40;

const RECORD_HEADING: &str =
    "# Ports (version 1). The next import keeps them, so do not delete this file.";
const RECORD_PREFIX: &str = "#   ";

/// The public addresses that lead to each port. A port without addresses is only reserved.
type Addresses = BTreeMap<u16, BTreeSet<String>>;

/// What limits the choice of ports.
#[derive(Debug)]
pub(crate) struct PortRules {
    first: u16,
    /// The numbers in the original's configuration.
    named: BTreeSet<u16>,
    earlier: Addresses,
}

/// The ports of one translation.
#[derive(Debug, Default)]
pub(crate) struct InnerPorts {
    /// By what the copy calls the addresses that lead there.
    pub(crate) by_name: BTreeMap<String, u16>,
    addresses: Addresses,
}

impl PortRules {
    /// `None` if the original names a port in every range.
    pub(crate) fn new(named: BTreeSet<u16>, earlier_copy: &str) -> Option<Self> {
        let mut starts = (0..MAX_PORT_RANGES).map(|range| FIRST_PORT + range * PORT_RANGE);
        let first =
            starts.find(|start| named.range(start..&(start + PORT_RANGE)).next().is_none())?;
        let earlier = read_record(earlier_copy).unwrap_or_else(|| reserve_all(earlier_copy));

        Some(Self { first, named, earlier })
    }
}

impl InnerPorts {
    /// The port for the public addresses `binds`, which the copy calls `name`.
    pub(crate) fn assign(&mut self, name: &str, binds: &[String], rules: &PortRules) -> u16 {
        let words = binds.iter().flat_map(|address| address.split_whitespace());
        let binds: BTreeSet<_> = words.map(str::to_owned).collect();

        let known = self.by_name.get(name).copied();
        let port = known.unwrap_or_else(|| self.choose(&binds, rules));

        self.by_name.insert(name.to_owned(), port);
        self.addresses.entry(port).or_default().extend(binds);
        port
    }

    /// The comments that tell the next import about all ports so far.
    pub(crate) fn record(&self, rules: &PortRules) -> String {
        let mut all = rules.earlier.clone();
        all.extend(self.addresses.clone());

        let mut text = format!("{RECORD_HEADING}\n");
        for (port, addresses) in all {
            let list: String = addresses.iter().flat_map(|address| [" ", address]).collect();
            let _ = writeln!(text, "{RECORD_PREFIX}{port}:{list}");
        }
        text + "#\n"
    }

    fn choose(&self, binds: &BTreeSet<String>, rules: &PortRules) -> u16 {
        let is_free =
            |port: &u16| !self.addresses.contains_key(port) && !rules.named.contains(port);

        let same = rules.earlier.iter().filter(|(_, addresses)| *addresses == binds);
        let earlier = same.map(|(port, _)| *port);
        let unused = (rules.first..u16::MAX).filter(|port| !rules.earlier.contains_key(port));

        earlier.chain(unused).find(is_free).unwrap_or(u16::MAX)
    }
}

/// Whether the copy has a record of any version.
pub(crate) fn has_record(copy: &str) -> bool {
    copy.lines().any(|line| line.starts_with("# Ports (version "))
}

/// `None` if the copy has no record of this version, or a damaged one.
fn read_record(copy: &str) -> Option<Addresses> {
    let mut lines = copy.lines();
    lines.find(|line| *line == RECORD_HEADING)?;

    let read_entry = |entry: &str| {
        let (port, addresses) = entry.split_once(':')?;
        Some((port.parse().ok()?, addresses.split_whitespace().map(str::to_owned).collect()))
    };
    lines.map_while(|line| line.strip_prefix(RECORD_PREFIX)).map(read_entry).collect()
}

/// Release 0.8.0 wrote no record, so it is unknown which addresses lead to the ports of its copy.
fn reserve_all(copy: &str) -> Addresses {
    let after_host = copy.split("127.0.0.1:").skip(1);
    let numbers = after_host.filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit()).next());
    let ports = numbers.filter_map(|digits| digits.parse::<u16>().ok());

    ports.filter(|port| *port >= FIRST_PORT).map(|port| (port, BTreeSet::new())).collect()
}
