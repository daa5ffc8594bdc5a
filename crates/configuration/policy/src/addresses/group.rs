//! One entry of `allow`, `deny` or a list of trusted proxies.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::geo::{Country, Geo};
use super::list::AddressList;
use evenkeel_schema::definition::KeyDefinition;
use evenkeel_schema::diagnostics::suggest::nearest;
use evenkeel_schema::prelude::*;

/// The syntax of an entry of `allow` and `deny`.
pub const CLIENTS: ValueKind = ValueKind::CustomSyntax {
    what: "a network such as \"10.0.0.0/8\", an address, \"list:NAME\", \"country:DE\" or \"asn:64496\"",
};
/// The syntax of an entry of the trusted proxies.
pub const PROXIES: ValueKind = ValueKind::CustomSyntax {
    what: "a network such as \"10.0.0.0/8\", an address, or \"list:NAME\"",
};

/// Some addresses.
#[derive(Clone, PartialEq, Eq)]
pub enum AddressGroup {
    /// Those of a network.
    Network(IpNet),
    /// Those that a `[list.NAME]` has at the moment.
    List(Arc<AddressList>),
    /// Those in a country.
    Country(Country, Arc<Geo>),
    /// Those of an autonomous system.
    Asn(u32, Arc<Geo>),
    /// Those that the `allow` of both a route and its site has. It is never written.
    Both(Arc<[Vec<Self>; 2]>),
}

/// What the entries of the file that is being read can name. A contribution has nothing of it.
#[derive(Default)]
pub struct AddressSources {
    /// `None` for an invalid list.
    lists: RefCell<Option<BTreeMap<String, Option<Arc<AddressList>>>>>,
    geo: RefCell<Option<Arc<Geo>>>,
    used_lists: RefCell<BTreeSet<String>>,
}

impl AddressSources {
    /// Lets the entries that are read from now on name these. Returns the valid lists.
    pub fn offer(
        cx: &ReadContext<'_>,
        lists: Vec<NamedSection<'_, AddressList>>,
        geo: Option<Arc<Geo>>,
    ) -> Vec<Arc<AddressList>> {
        let all = lists.into_iter().map(|table| (table.name.to_owned(), table.value.map(Arc::new)));
        let all: Vec<_> = all.collect();
        let valid = all.iter().filter_map(|(_, list)| list.clone()).collect();

        let known = cx.shared::<Self>();
        known.lists.replace(Some(all.into_iter().collect()));
        known.geo.replace(geo);
        valid
    }

    /// Whether an entry has named this list.
    pub fn is_used(cx: &ReadContext<'_>, list: &str) -> bool {
        cx.shared::<Self>().used_lists.borrow().contains(list)
    }

    fn list(&self, item: &Item<'_>, name: &str) -> Option<Arc<AddressList>> {
        let lists = self.lists.borrow();
        let lists = lists.as_ref()?;
        self.used_lists.borrow_mut().insert(name.to_owned());
        if let Some(list) = lists.get(name) {
            return list.clone();
        }

        let advice = match nearest(name, lists.keys().map(String::as_str)) {
            Some(near) => format!("did you mean \"list:{near}\"?"),
            None => "add a table [list.NAME] with its `file` or `url`".to_owned(),
        };
        item.problem(format!("there is no list {name:?}"), Some(advice));
        None
    }

    /// Without the right database, a `deny` would admit everyone.
    fn geo(&self, item: &Item<'_>, what: &str, has_it: fn(&Geo) -> bool) -> Option<Arc<Geo>> {
        let geo = self.geo.borrow().clone().filter(|geo| has_it(geo));
        if geo.is_none() {
            let advice = "add such a file in MaxMind's format to `geo.files`".to_owned();
            item.problem(format!("there is no database with {what}"), Some(advice));
        }
        geo
    }
}

impl AddressGroup {
    /// `None` if that is unknown, because a list has no content yet. `ip` must be canonical.
    #[inline]
    pub fn contains(&self, ip: IpAddr) -> Option<bool> {
        match self {
            Self::Network(network) => Some(network.contains(&ip)),
            _ => self.look_up(ip),
        }
    }

    /// For a country: the country that its databases have for this address.
    pub(super) fn country_of(&self, ip: IpAddr) -> Option<Country> {
        let Self::Country(_, geo) = self else { return None };
        geo.country(ip).ok()?
    }

    /// Whether one of these is known to have this address.
    #[inline]
    pub fn any_has(all: &[Self], ip: IpAddr) -> bool {
        all.iter().any(|group| group.contains(ip) == Some(true))
    }

    /// The network, if it is one.
    pub fn network(&self) -> Option<&IpNet> {
        if let Self::Network(network) = self { Some(network) } else { None }
    }

    /// Whether it is a country or an autonomous system.
    pub fn is_geographic(&self) -> bool {
        matches!(self, Self::Country(..) | Self::Asn(..))
    }

    /// Whether one of `all` has each of its addresses, whatever lists and databases say.
    pub(crate) fn is_within(&self, all: &[Self]) -> bool {
        let is_in = |outer: &Self| match (outer, self) {
            (Self::Network(outer), Self::Network(inner)) => outer.contains(inner),
            (Self::Both(parts), _) => {
                outer == self || parts.iter().all(|part| self.is_within(part))
            }
            _ => outer == self,
        };
        let has_part_within = |parts: &[Vec<Self>; 2]| {
            parts.iter().any(|part| part.iter().all(|inner| inner.is_within(all)))
        };
        all.iter().any(is_in) || matches!(self, Self::Both(parts) if has_part_within(parts))
    }

    #[inline(never)]
    fn look_up(&self, ip: IpAddr) -> Option<bool> {
        match self {
            Self::Network(network) => Some(network.contains(&ip)),
            Self::List(list) => list.content.with(|ranges| ranges.contains(ip)),
            Self::Country(code, geo) => geo.country(ip).ok().map(|own| own == Some(*code)),
            Self::Asn(number, geo) => geo.asn(ip).ok().map(|own| own == Some(*number)),
            Self::Both(parts) => Some(parts.iter().all(|part| Self::any_has(part, ip))),
        }
    }
}

impl From<IpNet> for AddressGroup {
    fn from(network: IpNet) -> Self {
        Self::Network(network)
    }
}

impl KeyValue for AddressGroup {
    fn read(item: &Item<'_>) -> Option<Self> {
        let named = item.value.as_str().and_then(|text| text.split_once(':'));
        let Some((kind @ ("list" | "country" | "asn"), name)) = named else {
            return IpNet::read(item).map(Self::Network);
        };

        let known = item.cx.shared::<AddressSources>();
        if known.lists.borrow().is_none() {
            let advice = "write the networks themselves".to_owned();
            item.problem(format!("only the configuration file can use `{kind}:`"), Some(advice));
            return None;
        }

        Some(match kind {
            "list" => Self::List(known.list(item, name)?),
            "country" => {
                let code = item.read(|_| name.parse())?;
                Self::Country(code, known.geo(item, "countries", Geo::has_countries)?)
            }
            _ => {
                let number = item.read(|_| asn(name))?;
                Self::Asn(number, known.geo(item, "owners of networks", Geo::has_owners)?)
            }
        })
    }

    fn print(&self, _: &KeyDefinition) -> Value {
        Value::Text(self.to_string())
    }
}

/// Leaves out the content of a list or database, which may have millions of entries.
impl fmt::Debug for AddressGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Both(lists) => f.debug_tuple("Both").field(lists).finish(),
            other => fmt::Display::fmt(other, f),
        }
    }
}

impl fmt::Display for AddressGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(network) => network.fmt(f),
            Self::List(list) => write!(f, "list:{}", list.name),
            Self::Country(code, _) => write!(f, "country:{code}"),
            Self::Asn(number, _) => write!(f, "asn:{number}"),
            Self::Both(_) => f.write_str("of both the route and its site"),
        }
    }
}

/// Reads the entries of a key that names trusted proxies.
pub fn read_proxies<T: Table, V>(reader: &Reader<'_, T>, key: Key<T, V>) -> Vec<AddressGroup> {
    let mut all = Vec::new();
    for item in reader.entries(key) {
        let Some(group) = AddressGroup::read(&item) else { continue };
        if group.is_geographic() {
            let advice = "anyone there could claim to be any client; write networks or a list";
            item.problem(format!("{group} cannot be trusted as a proxy"), Some(advice.to_owned()));
        }
        if matches!(&group, AddressGroup::List(list) if list.has_hosts()) {
            let message = format!("{group} has host names, so it cannot name trusted proxies");
            let advice = "one forged DNS response would let its sender claim to be any client; write \
                          networks, or a list with `file` or `url`";
            item.problem(message, Some(advice.to_owned()));
        }
        if matches!(&group, AddressGroup::List(list) if list.file.is_some() && !list.content.is_known())
        {
            let advice =
                "repair its file; without it, all clients would have their proxy's address";
            item.problem(
                format!("{group} names trusted proxies, but cannot be read"),
                Some(advice.to_owned()),
            );
        }
        all.push(group);
    }
    all
}

/// Private addresses are in no country, which surprises those who test from their own network.
pub fn hint_at_local_clients<T: Table, V>(
    reader: &Reader<'_, T>,
    key: Key<T, V>,
    allow: Option<&[AddressGroup]>,
) {
    if allow.is_some_and(|all| !all.is_empty() && all.iter().all(AddressGroup::is_geographic)) {
        reader.cx.hint(
            &reader.key_position(key),
            "this `allow` also rejects the local network, whose addresses are in no country",
            "add the networks that you use, such as \"127.0.0.1\" or \"192.168.0.0/16\"",
        );
    }
}

fn asn(text: &str) -> Result<u32, ValueError> {
    text.trim_start_matches("AS").parse().map_err(|_| {
        let message = format!("{text:?} is not the number of an autonomous system");
        ValueError::new(message, "write one such as \"asn:64496\"")
    })
}
