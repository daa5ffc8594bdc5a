//! The XDP program for some listeners, loaded into the kernel.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use aya::maps::lpm_trie::Key;
use aya::maps::{Array, HashMap, LpmTrie, Map, MapData, MapError, PerCpuArray};
use aya::programs::Xdp;
use aya::{Ebpf, EbpfLoader, Pod, VerifierLogLevel};
use evenkeel_balance::{Candidate, HashKey, MAGLEV_ENTRIES, maglev_table};
use evenkeel_config::limits::MAX_DSR_TARGETS;
use evenkeel_config::{AccessList, AffinitySource, Config, DsrService, Listener, Pool};
use evenkeel_net::netlink::route::InterfaceState;
use evenkeel_types::ListenerName;
use parking_lot::Mutex;

use crate::error::DsrError;
use crate::map_layout::{self, FlowKey, FlowWords, NextHop, REASONS, TriePrefix};

static OBJECT: &[u8] = aya::include_bytes_aligned!("../bpf/dsr.o");
/// Datagrams whose later fragments are expected. They follow within microseconds.
const MAX_FRAGMENTED_DATAGRAMS: u32 = 16_384;
/// The kernel gives each CPU free entries in batches, so a smaller map would forget flows long
/// before it is full.
const MIN_FLOWS: u32 = 4_096;
/// Per service. While its targets change, it has both the old and the new ones.
const COUNTERS_PER_SERVICE: u32 = 2 * MAX_DSR_TARGETS as u32;

pub(crate) type FlowMap = HashMap<MapData, FlowKey, FlowWords>;

/// All that a program knows of a listener. It does not change while the program runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceSpec {
    pub(crate) name: ListenerName,
    pub(crate) settings: DsrService,
    access: AccessList,
    max_flows: u32,
    hashes_port: bool,
}

impl ServiceSpec {
    /// `None` for other protocols.
    pub(crate) fn of(listener: &Listener, config: &Config) -> Option<Self> {
        let settings = listener.dsr()?.clone();
        let keeps_clients = |pool: &Pool| {
            pool.algorithm.key() == HashKey::ClientIp
                || pool
                    .affinity
                    .as_ref()
                    .is_some_and(|affinity| affinity.by == AffinitySource::ClientIp)
        };
        Some(Self {
            name: listener.name.clone(),
            access: listener.access.clone(),
            max_flows: listener.max_connections,
            hashes_port: !config
                .pools
                .iter()
                .any(|pool| Some(&pool.name) == listener.pool() && keeps_clients(pool)),
            settings,
        })
    }
}

/// How many flows the program for these services remembers.
pub(crate) fn max_flows(services: &[ServiceSpec]) -> u32 {
    services.iter().map(|service| service.max_flows).sum::<u32>().max(MIN_FLOWS)
}

/// The targets of a service by their keys, each with its weight. With 0, it only keeps its flows.
pub(crate) type WeightedTargets = BTreeMap<u64, (NextHop, u16)>;

/// A service's counts since they were last read.
#[derive(Debug)]
pub(crate) struct PacketCounts {
    /// By the key of a target: packets, bytes, and new flows.
    pub(crate) forwarded: Vec<(u64, [u64; 3])>,
    /// Packets, in the order of [`REASONS`].
    pub(crate) dropped: [u64; REASONS.len()],
}

/// A loaded program. It does nothing until it has a lease.
pub(crate) struct XdpProgram {
    object: Ebpf,
    pub(crate) services: Arc<[ServiceSpec]>,
    pub(crate) flows: Arc<Mutex<FlowMap>>,
    device: Array<MapData, [u8; 12]>,
    tables: Array<MapData, [u64; MAGLEV_ENTRIES]>,
    targets: HashMap<MapData, u64, [u8; 44]>,
    counters: PerCpuCounters<3>,
    drops: PerCpuCounters<{ REASONS.len() }>,
    /// By service: the targets in the maps, and which counter each of them has.
    filled: Vec<(WeightedTargets, BTreeMap<u64, u32>)>,
    free_counters: Vec<u32>,
}

impl XdpProgram {
    /// `flows`: where that map is pinned; it is created if it is not there.
    pub(crate) fn load(
        services: Arc<[ServiceSpec]>,
        flows: Option<&Path>,
    ) -> Result<Self, DsrError> {
        let mut endpoints = Vec::new();
        let mut access = Vec::new();
        for (index, service) in (0..).zip(&*services) {
            let value =
                map_layout::service(index, &service.settings, service.hashes_port, &service.access);
            endpoints.extend(
                map_layout::endpoints(&service.settings).into_iter().map(|key| (key, value)),
            );
            access.extend(map_layout::access(index, &service.access));
        }
        let count = services.len() as u32;
        let mut loader = EbpfLoader::new();
        loader.verifier_log_level(VerifierLogLevel::DISABLE);
        for (map, entries) in [
            ("services", endpoints.len() as u32),
            ("access", access.len() as u32),
            ("tables", count),
            ("targets", count * COUNTERS_PER_SERVICE),
            ("flows", max_flows(&services)),
            ("fragments", MAX_FRAGMENTED_DATAGRAMS),
            ("counters", count * COUNTERS_PER_SERVICE),
            ("drops", count),
        ] {
            loader.map_max_entries(map, entries);
        }
        if let Some(path) = flows {
            loader.map_pin_path("flows", path);
        }
        let object = loader.load(OBJECT);
        let mut object = object.map_err(|error| {
            DsrError::with_cause("the kernel could not create the BPF maps", &error)
        })?;
        let message = "the kernel rejects the XDP program, which needs Linux 5.11";
        xdp(&mut object)?.load().map_err(|error| DsrError::with_cause(message, &error))?;
        fill_trie(take(&mut object, "services")?, &endpoints)?;
        fill_trie(take(&mut object, "access")?, &access)?;
        Ok(Self {
            flows: Arc::new(Mutex::new(take(&mut object, "flows")?)),
            device: take(&mut object, "device")?,
            tables: take(&mut object, "tables")?,
            targets: take(&mut object, "targets")?,
            counters: PerCpuCounters { map: take(&mut object, "counters")?, read: BTreeMap::new() },
            drops: PerCpuCounters { map: take(&mut object, "drops")?, read: BTreeMap::new() },
            filled: vec![Default::default(); services.len()],
            free_counters: (0..count * COUNTERS_PER_SERVICE).collect(),
            services,
            object,
        })
    }

    pub(crate) fn xdp(&mut self) -> Result<&mut Xdp, DsrError> {
        xdp(&mut self.object)
    }

    /// Lets it forward up to this second of the monotonic clock.
    pub(crate) fn lease(&mut self, link: InterfaceState, ends: u32) -> Result<(), DsrError> {
        Ok(self.device.set(0, &map_layout::device(link, ends), 0)?)
    }

    /// Gives a service these targets, at most [`MAX_DSR_TARGETS`]. Meanwhile, each entry of its
    /// table is the old or the new one, and both lead to a target.
    pub(crate) fn set_targets(
        &mut self,
        service: usize,
        wanted: WeightedTargets,
    ) -> Result<(), DsrError> {
        let (filled, counters) = &mut self.filled[service];
        if *filled == wanted {
            return Ok(());
        }
        let in_map = |key: u64| key.wrapping_add(service as u64);
        for (key, (hop, _)) in &wanted {
            let counter = counters.get(key).copied().or_else(|| self.free_counters.pop());
            let counter = counter.ok_or_else(|| DsrError::new("there are too many targets"))?;
            counters.insert(*key, counter);
            self.targets.insert(&in_map(*key), &map_layout::target(*hop, counter), 0)?;
        }
        let candidates = wanted.iter().map(|(&key, &(_, weight))| Candidate {
            key,
            weight,
            priority: 0,
            available: true,
        });
        let table = maglev_table(&candidates.collect::<Vec<_>>());
        self.tables.set(service as u32, table.first_chunk().unwrap_or(&[0; MAGLEV_ENTRIES]), 0)?;
        for (key, counter) in counters.extract_if(.., |key, _| !wanted.contains_key(key)) {
            self.free_counters.push(counter);
            self.targets.remove(&in_map(key))?;
            // Its next user must not get the last packets of this one.
            self.counters.take_delta(counter)?;
        }
        *filled = wanted;
        Ok(())
    }

    pub(crate) fn counts(&mut self, service: usize) -> Result<PacketCounts, DsrError> {
        let mut forwarded = Vec::new();
        for (key, counter) in &self.filled[service].1 {
            forwarded.push((*key, self.counters.take_delta(*counter)?));
        }
        Ok(PacketCounts { forwarded, dropped: self.drops.take_delta(service as u32)? })
    }
}

/// Counters of each CPU, which only grow.
struct PerCpuCounters<const N: usize> {
    map: PerCpuArray<MapData, [u64; N]>,
    read: BTreeMap<u32, [u64; N]>,
}

impl<const N: usize> PerCpuCounters<N> {
    /// By how much their sums have grown since the last call.
    fn take_delta(&mut self, index: u32) -> Result<[u64; N], MapError> {
        let cpus = self.map.get(&index, 0)?;
        let sums = std::array::from_fn(|field| {
            cpus.iter().map(|cpu| cpu[field]).fold(0, u64::wrapping_add)
        });
        let before = self.read.insert(index, sums).unwrap_or([0; N]);
        Ok(std::array::from_fn(|field| sums[field].wrapping_sub(before[field])))
    }
}

fn xdp(object: &mut Ebpf) -> Result<&mut Xdp, DsrError> {
    let program = object.program_mut("evenkeel_dsr").and_then(|program| program.try_into().ok());
    program.ok_or_else(|| DsrError::new("this build lacks the XDP program"))
}

fn take<M: TryFrom<Map, Error = MapError>>(object: &mut Ebpf, name: &str) -> Result<M, DsrError> {
    Ok(object
        .take_map(name)
        .ok_or_else(|| DsrError::new(format!("this build lacks the map {name}")))?
        .try_into()?)
}

fn fill_trie<V: Pod>(
    mut trie: LpmTrie<MapData, [u8; 20], V>,
    entries: &[(TriePrefix, V)],
) -> Result<(), MapError> {
    entries
        .iter()
        .try_for_each(|((bits, bytes), value)| trie.insert(&Key::new(*bits, *bytes), value, 0))
}

#[cfg(test)]
mod tests;
