//! A sandboxed copy of the original that runs on loopback without touching the real deployment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};

use crate::draft::DraftConfig;
use crate::networks::network;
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
}

/// The statements of a copy, and how to run it.
pub(crate) type SandboxedConfig = (Vec<Line>, Vec<Invocation>);

/// Maps the addresses of the original to loopback addresses.
pub(crate) struct Sandbox<'a> {
    loopback: &'a mut dyn LoopbackProvider,
    listeners: BTreeMap<String, SocketAddr>,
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
        let (listeners, clients, request_headers, response_headers) = Default::default();
        Ok(Self { loopback, listeners, networks, clients, request_headers, response_headers })
    }

    /// The loopback address for a listener; the same address always maps to the same result.
    pub(crate) fn listener(&mut self, address: &str, line: &Line) -> Result<String, Error> {
        let moved = match self.listeners.get(address) {
            Some(moved) => *moved,
            None => self.loopback.listener().map_err(|why| line.error(&why.to_string()))?,
        };
        self.listeners.insert(address.to_owned(), moved);
        Ok(moved.to_string())
    }

    pub(crate) fn target(&mut self, name: &str, line: &Line) -> Result<SocketAddr, Error> {
        self.loopback.target(name).map_err(|why| line.error(&why.to_string()))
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
        let vocabulary = SampleValues::new(copy, self.clients, &self.request_headers);
        let mut samples = Vec::new();
        for (name, address) in &self.listeners {
            let listener = draft
                .listeners
                .iter()
                .find(|listener| listener.binds.contains(&address.to_string()));
            samples.extend(vocabulary.samples(name, *address, listener));
        }
        let is_free = |name: &String| evenkeel_http_filters::HeaderRules::name(name).is_ok();
        Comparison {
            invocations,
            toml: draft.tables(),
            samples,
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
