//! A sandboxed copy of the original that runs on loopback without touching the real deployment.

mod aspect;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};

pub(crate) use self::aspect::delays_requests;
use self::aspect::response_timeout_ms;
pub use self::aspect::{Aspect, SessionNames};
use crate::draft::{DraftConfig, Pool};
use crate::networks::network;
use crate::pattern::Pattern;
use crate::samples::{SampleRequest, SampleValues};
use crate::statement::{Error, Line, flattened};

/// The network of a comparison's clients.
const CLIENT_NETWORK: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(127, 128, 0, 0), 9);

/// Provides the addresses for a comparison.
pub trait LoopbackProvider {
    /// A new address to listen on, by TCP or UDP.
    ///
    /// # Errors
    /// Why there is none.
    fn listener(&mut self) -> Result<SocketAddr, Box<dyn std::error::Error>>;
    /// Like [`Self::listener`], but an IPv6 address if this machine has one.
    ///
    /// # Errors
    /// Why there is none.
    fn ipv6_listener(&mut self) -> Result<SocketAddr, Box<dyn std::error::Error>>;
    /// The address of a new target that responds with this name.
    ///
    /// # Errors
    /// Why there is none.
    fn target(&mut self, name: &str) -> Result<SocketAddr, Box<dyn std::error::Error>>;
}

/// One process of the original. It stays in the foreground.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invocation {
    /// Its arguments, in which `{file}` stands for a file with `text`, and `{folder}` for a folder
    /// of its own.
    pub arguments: Vec<String>,
    /// Its configuration.
    pub text: String,
    /// A module of nginx that it needs and does not load, since it may be built in.
    pub module: Option<&'static str>,
}

/// Two balancers for the same addresses, and the requests to send to both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    /// The original.
    pub invocations: Vec<Invocation>,
    /// Our listeners and pools.
    pub toml: String,
    /// The requests.
    pub samples: Vec<SampleRequest>,
    /// The response headers that the original changes, which targets should therefore send.
    pub response_headers: Vec<String>,
    /// The pools that routes use.
    pub pools: Vec<ComparedPool>,
    /// What the original has and the copy lacks, such as "files".
    pub omitted: BTreeSet<&'static str>,
    listeners: BTreeMap<String, SocketAddr>,
    targets: BTreeMap<SocketAddr, String>,
}

/// Two balancers with the settings of one [`Aspect`], on the addresses of a [`Comparison`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AspectComparison {
    /// The original.
    pub invocations: Vec<Invocation>,
    /// Our listeners and pools.
    pub toml: String,
    /// What identifies a client to the original.
    pub names: SessionNames,
}

/// Two balancers with documents and error pages, on the addresses of a [`Comparison`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PageComparison {
    /// The original.
    pub invocations: Vec<Invocation>,
    /// Our listeners and pools.
    pub toml: String,
}

/// A pool that the requests of a comparison should reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComparedPool {
    /// The names of its targets, as [`LoopbackProvider::target`] got them; at least one.
    pub targets: Vec<String>,
    /// Whether all its routes need a password, a client certificate or an internal redirect, which no request has.
    pub needs_credentials: bool,
}

/// Two balancers that probe the same targets once, right after their start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeComparison {
    /// The original.
    pub invocations: Vec<Invocation>,
    /// Our listeners and pools.
    pub toml: String,
    /// How many servers the original probes.
    pub servers: usize,
}

/// The statements of a copy, and how to run it.
pub(crate) type SandboxedConfig = (Vec<Line>, Vec<Invocation>);

/// Maps the addresses of the original to loopback addresses.
pub(crate) struct Sandbox<'a> {
    loopback: &'a mut dyn LoopbackProvider,
    listeners: BTreeMap<String, SocketAddr>,
    /// The names of the targets, by their addresses.
    targets: BTreeMap<SocketAddr, String>,
    /// The targets of an earlier copy that this one has not used yet.
    spare_targets: BTreeMap<SocketAddr, String>,
    pub(crate) aspect: Option<Aspect>,
    /// The folder that stands for every root, if the copy has documents.
    pub(crate) documents: Option<String>,
    shortest_timeout_ms: Option<u64>,
    /// The IPv6 wildcard addresses that also accept IPv4, in our syntax.
    pub(crate) dual_stack: BTreeMap<String, Line>,
    pub(crate) omitted: BTreeSet<&'static str>,
    /// No request names one of these.
    pub(crate) omitted_hosts: Vec<Pattern>,
    networks: BTreeMap<Ipv4Net, Ipv4Net>,
    /// Those of `networks` that rules are about.
    clients: BTreeMap<Ipv4Addr, String>,
    pub(crate) request_headers: BTreeSet<String>,
    pub(crate) response_headers: BTreeSet<String>,
}

impl<'a> Sandbox<'a> {
    pub(crate) fn new(
        loopback: &'a mut dyn LoopbackProvider,
        lines: &[Line],
    ) -> Result<Self, Error> {
        let mut found = BTreeSet::new();
        for line in flattened(lines) {
            // pen has the mask in a word of its own.
            let joined = line.words().windows(2).map(|pair| pair.join("/")).collect::<Vec<_>>();
            found.extend(
                line.words()
                    .into_iter()
                    .chain(joined.iter().map(String::as_str))
                    .filter_map(movable),
            );
        }
        let mut networks = BTreeMap::new();
        nest(&Vec::from_iter(found), CLIENT_NETWORK, &mut networks).ok_or_else(|| {
            Error::at(
                "--prove",
                "the networks of the rules are nested too deeply to be copied to loopback",
            )
        })?;
        Ok(Self {
            loopback,
            listeners: BTreeMap::new(),
            targets: BTreeMap::new(),
            spare_targets: BTreeMap::new(),
            aspect: None,
            documents: None,
            shortest_timeout_ms: flattened(lines).into_iter().filter_map(response_timeout_ms).min(),
            dual_stack: BTreeMap::new(),
            omitted: BTreeSet::new(),
            omitted_hosts: Vec::new(),
            networks,
            clients: BTreeMap::new(),
            request_headers: BTreeSet::new(),
            response_headers: BTreeSet::new(),
        })
    }

    /// Makes a copy for one aspect, to which the requests of `earlier` can be sent.
    pub(crate) fn for_aspect(self, aspect: Aspect, earlier: &Comparison) -> Self {
        Self { aspect: Some(aspect), ..self.with_addresses_of(earlier) }
    }

    /// The same for a copy that serves the files of this folder.
    pub(crate) fn for_pages(self, folder: &str, earlier: &Comparison) -> Self {
        Self { documents: Some(folder.to_owned()), ..self.with_addresses_of(earlier) }
    }

    fn with_addresses_of(self, earlier: &Comparison) -> Self {
        Self {
            listeners: earlier.listeners.clone(),
            spare_targets: earlier.targets.clone(),
            ..self
        }
    }

    /// The time that a timeout for responses has in the copy.
    pub(crate) fn scaled_timeout(&self, line: &Line) -> &'static str {
        if response_timeout_ms(line) == self.shortest_timeout_ms { "200ms" } else { "1h" }
    }

    /// The IPv4 loopback address for a listener; the same name always maps to the same result.
    pub(crate) fn listener(&mut self, name: &str, line: &Line) -> Result<String, Error> {
        self.moved(name, false, line)
    }

    /// A loopback address for each family of `address`, which is in our syntax.
    pub(crate) fn listeners(
        &mut self,
        name: &str,
        address: &str,
        line: &Line,
    ) -> Result<Vec<String>, Error> {
        let mut all = vec![self.moved(name, address.starts_with('['), line)?];
        if self.dual_stack.contains_key(address) {
            all.push(self.listener(&format!("{name} over IPv4"), line)?);
        }
        Ok(all)
    }

    fn moved(&mut self, name: &str, is_ipv6: bool, line: &Line) -> Result<String, Error> {
        let moved = match self.listeners.get(name) {
            Some(moved) => Ok(*moved),
            None if is_ipv6 => self.loopback.ipv6_listener(),
            None => self.loopback.listener(),
        };
        let moved = moved.map_err(|why| line.error(&why.to_string()))?;
        self.listeners.insert(name.to_owned(), moved);
        Ok(moved.to_string())
    }

    /// The copy has no wildcard addresses, so their families are checked in the `result` itself.
    pub(crate) fn check_families(&self, result: &DraftConfig) -> Result<(), Error> {
        let binds: BTreeSet<_> =
            result.listeners.iter().flat_map(|listener| &listener.binds).collect();
        for (address, line) in &self.dual_stack {
            let port = address.trim_start_matches("[::]");
            if !binds.contains(&port.to_owned()) && !binds.contains(&format!("0.0.0.0{port}")) {
                return Err(line.error("this accepts IPv4 clients too, and the result does not"));
            }
        }
        Ok(())
    }

    pub(crate) fn target(&mut self, name: &str, line: &Line) -> Result<SocketAddr, Error> {
        let address = match self.spare_targets.iter().find(|(_, own)| *own == name) {
            Some((address, _)) => *address,
            None => self.loopback.target(name).map_err(|why| line.error(&why.to_string()))?,
        };
        self.spare_targets.remove(&address);
        self.targets.insert(address, name.to_owned());
        Ok(address)
    }

    fn pools(&self, draft: &DraftConfig) -> Vec<ComparedPool> {
        let mut needs_credentials = BTreeMap::new();
        for listener in &draft.listeners {
            let needs_certificate =
                listener.table.string(key!("tls.client_certificate")) == Some("required");
            for route in listener.sites.iter().flat_map(|site| &site.routes).chain(&listener.routes)
            {
                for pool in [key!("pool"), key!("forward_auth.pool")]
                    .iter()
                    .filter_map(|key| route.table.string(key))
                {
                    *needs_credentials.entry(pool).or_insert(true) &= needs_certificate
                        || route.table.has(key!("basic_auth"))
                        || route.table.has(key!("internal"));
                }
            }
        }
        let compared = |pool: &Pool| {
            let serving =
                pool.targets.iter().filter(|target| target.number(key!("weight")) != Some(0));
            let names = serving.filter_map(|target| {
                self.targets.get(&target.string(key!("address"))?.parse::<SocketAddr>().ok()?)
            });
            Some(ComparedPool {
                targets: Some(names.cloned().collect::<Vec<_>>())
                    .filter(|names| !names.is_empty())?,
                needs_credentials: *needs_credentials.get(&*pool.name)?,
            })
        };
        draft.pools.iter().filter_map(compared).collect()
    }

    /// The part of loopback that stands for a network of clients; `None` if the word is no IPv4
    /// network.
    pub(crate) fn network(&mut self, word: &str) -> Option<Ipv4Net> {
        let original = movable(word)?;
        let moved = *self.networks.get(&original)?;
        self.clients.insert(moved.network(), original.to_string());
        Some(moved)
    }

    pub(crate) fn finish(
        self,
        draft: &DraftConfig,
        copy: &[Line],
        invocations: Vec<Invocation>,
    ) -> Comparison {
        let pools = self.pools(draft);
        let vocabulary = SampleValues::new(copy, self.clients, &self.request_headers);
        let mut samples = Vec::new();
        for (name, address) in &self.listeners {
            let listener = draft
                .listeners
                .iter()
                .find(|listener| listener.binds.contains(&address.to_string()));
            samples.extend(vocabulary.samples(name, *address, listener));
        }
        samples
            .retain(|sample| !self.omitted_hosts.iter().any(|hosts| hosts.matches(&sample.host)));

        let is_free = |name: &String| evenkeel_http_filters::HeaderRules::name(name).is_ok();
        Comparison {
            invocations,
            toml: draft.tables(),
            samples,
            pools,
            omitted: self.omitted,
            listeners: self.listeners,
            targets: self.targets,
            response_headers: self.response_headers.into_iter().filter(is_free).collect(),
        }
    }
}

fn movable(word: &str) -> Option<Ipv4Net> {
    match network(word)? {
        IpNet::V4(net) if net.prefix_len() > 0 => Some(net),
        _ => None,
    }
}

/// Places sorted networks in `room`, so that they contain each other as before. The first address
/// of each is in no smaller one.
fn nest(
    mut sorted: &[Ipv4Net],
    room: Ipv4Net,
    places: &mut BTreeMap<Ipv4Net, Ipv4Net>,
) -> Option<()> {
    let mut families = Vec::new();
    while let [outer, rest @ ..] = sorted {
        let inner;
        (inner, sorted) = rest.split_at(rest.iter().take_while(|net| outer.contains(*net)).count());
        families.push((*outer, inner));
    }
    let bits = (families.len() + 1).next_power_of_two().ilog2() as u8;
    for ((outer, inner), location) in
        families.into_iter().zip(room.subnets(room.prefix_len() + bits).ok()?.skip(1))
    {
        places.insert(outer, location);
        nest(inner, location, places)?;
    }
    Some(())
}
