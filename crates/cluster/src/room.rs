//! Limits what the engine holds after any number of messages. It keeps all that it is told, so it is told less. Pure.
//!
//! A message is trimmed and not dropped, because honest nodes pass on what a liar has told them, together with their own news.
//! And the engine fills a message with what the receiver lacks most, so nodes must not offer each other what will be refused.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use chitchat::{ChitchatId, ChitchatMessage, NodeState, Serializable};
use evenkeel_base::Reason;

use crate::vetting::{BLOCK_BYTES, MOST_DIGEST_BYTES, MOST_STEPS, Step, read, read_step, unpack, vet};

/// Twice what 100,000 agents with the longest endpoints take; the rest is for those that have just left.
const MOST_NODE_BYTES: usize = 64 << 20;
/// Those agents at four nodes each, and as much again for nodes that were restarted.
const MOST_SHARED_BYTES: usize = 256 << 20;
/// Each node may grow by so much when nothing is left to share, so that its news still gets through.
pub(crate) const RESERVE_BYTES: usize = 128 << 10;
/// What the engine needs for a key besides its text.
const KEY_BYTES: usize = 128;
/// How often to find out what the engine has forgotten. It goes through all keys five times as often itself.
const RECOUNT: Duration = Duration::from_secs(1);
/// In a digest, these follow a node: its heartbeat and two versions.
const NUMBERS_BYTES: usize = 24;
/// As a node's highest version in a digest, this asks for nothing about it.
const UP_TO_DATE: [u8; 8] = u64::MAX.to_le_bytes();

/// What the engine holds.
type Known = BTreeMap<ChitchatId, NodeState>;

/// How much of the memory for gossip each node has taken.
#[derive(Debug, Clone)]
pub(crate) struct Room {
    accounts: HashMap<ChitchatId, Account>,
    most_node_bytes: usize,
    /// What no account has as its share.
    free_bytes: usize,
    next_count: Duration,
}

#[derive(Debug, Clone, Copy, Default)]
struct Account {
    /// Between counts, it may be more than the engine holds.
    held_bytes: usize,
    share_bytes: usize,
}

impl Default for Room {
    fn default() -> Self {
        Self::new(MOST_NODE_BYTES, MOST_SHARED_BYTES)
    }
}

impl Room {
    pub(crate) fn new(most_node_bytes: usize, free_bytes: usize) -> Self {
        Self { accounts: HashMap::new(), most_node_bytes, free_bytes, next_count: Duration::ZERO }
    }

    /// What the engine may have of a message, and whether that is less than all. `now` is the time since any fixed moment.
    pub(crate) fn admit(
        &mut self,
        mut bytes: &[u8],
        known: &Known,
        now: Duration,
    ) -> Result<(ChitchatMessage, bool), Reason> {
        let whole = vet(bytes)?;
        if now >= self.next_count {
            self.next_count = now + RECOUNT;
            self.count(known);
        }
        let head = read::<[u8; 4]>(&mut bytes)?;
        let (mut kept, mut newcomers, mut is_trimmed) = (head.to_vec(), Vec::new(), false);
        if matches!(head[3], 0 | 1) {
            is_trimmed = admit_nodes(&mut bytes, known, &mut newcomers, &mut kept)?;
        }
        let steps = if matches!(head[3], 1 | 2) {
            let (steps, is_less) = self.admit_steps(&unpack(&mut bytes)?, known, &newcomers)?;
            is_trimmed |= is_less;
            steps
        } else {
            Vec::new()
        };
        if !is_trimmed {
            return Ok((whole, false));
        }
        pack(&steps, &mut kept)?;
        // The end of the blocks, or the name of the cluster.
        kept.extend_from_slice(bytes);
        Ok((read(&mut kept.as_slice())?, true))
    }

    /// A message of our engine as it is to be sent. It asks for nothing about nodes that are full. And it ends before the receiver
    /// would refuse it, since a liar's keys can pack far better than honest ones; the rest follows in the next.
    pub(crate) fn prepare(&self, mut bytes: &[u8]) -> Result<Vec<u8>, Reason> {
        let head = read::<[u8; 4]>(&mut bytes)?;
        let mut message = head.to_vec();
        if matches!(head[3], 0 | 1) {
            let count = read::<u16>(&mut bytes)?;
            count.serialize(&mut message);
            for _ in 0..count {
                let (id, mut numbers) = read_entry(&mut bytes)?;
                if self.is_full(&id) {
                    numbers[16..].copy_from_slice(&UP_TO_DATE);
                }
                write_entry(&id, &numbers, &mut message);
            }
        }
        if matches!(head[3], 1 | 2) {
            let mut further = bytes;
            let steps = unpack(&mut further)?;
            let length = length_of_whole_steps(&steps);
            if length < steps.len() || further.first() != Some(&0) {
                pack(&steps[..length], &mut message)?;
                bytes = &[0];
            }
        }
        message.extend_from_slice(bytes);
        Ok(message)
    }

    /// The steps about each node until it is full, and whether any were left. No version is skipped, so they are sent again once
    /// there is room.
    fn admit_steps(
        &mut self,
        mut bytes: &[u8],
        known: &Known,
        newcomers: &[ChitchatId],
    ) -> Result<(Vec<u8>, bool), Reason> {
        let (mut kept, mut about, mut is_trimmed) = (Vec::new(), None, false);
        while !bytes.is_empty() {
            let before = bytes;
            let step = read_step(&mut bytes)?;
            if let Step::Node(id) = &step {
                about = (known.contains_key(id) || newcomers.binary_search(id).is_ok()).then(|| id.clone());
            }
            // The engine ignores steps about nodes that it does not know.
            let Some(id) = &about else { continue };
            if self.is_full(id) {
                is_trimmed = true;
                continue;
            }
            if let Step::Key { key, value, .. } = step {
                let key = std::str::from_utf8(key).map_err(|_| Reason::BadFrame)?;
                let old = known.get(id).and_then(|state| state.get_versioned(key));
                let old_bytes = old.map_or(0, |old| cost(key, old.value.len()));
                self.charge(id, cost(key, value.len()).saturating_sub(old_bytes));
            }
            kept.extend_from_slice(&before[..before.len() - bytes.len()]);
        }
        Ok((kept, is_trimmed))
    }

    fn is_full(&self, id: &ChitchatId) -> bool {
        self.accounts.get(id).is_some_and(|account| account.held_bytes >= account.share_bytes + RESERVE_BYTES)
    }

    fn charge(&mut self, id: &ChitchatId, bytes: usize) {
        let account = self.accounts.entry(id.clone()).or_default();
        account.held_bytes += bytes;
        let more = (account.held_bytes.min(self.most_node_bytes) - account.share_bytes).min(self.free_bytes);
        account.share_bytes += more;
        self.free_bytes -= more;
    }

    /// A node keeps as much of its share as it uses, so a liar cannot take it away by coming first.
    fn count(&mut self, known: &Known) {
        let before = std::mem::take(&mut self.accounts);
        self.free_bytes += before.values().map(|account| account.share_bytes).sum::<usize>();
        for (id, state) in known {
            let held_bytes = held_bytes(state);
            let share_bytes = before.get(id).map_or(0, |account| account.share_bytes.min(held_bytes));
            self.free_bytes -= share_bytes;
            self.accounts.insert(id.clone(), Account { held_bytes, share_bytes });
        }
        for id in known.keys() {
            self.charge(id, 0);
        }
    }
}

/// The memory for the keys of a node, including deleted ones.
pub(crate) fn held_bytes(state: &NodeState) -> usize {
    state.key_values_including_deleted().map(|(key, held)| cost(key, held.value.len())).sum()
}

fn cost(key: &str, value_bytes: usize) -> usize {
    KEY_BYTES + key.len() + value_bytes
}

/// Takes new nodes as long as the engine can list all in one digest; they are added to `newcomers`, sorted. Returns whether any
/// were left. The digest in `kept` is meant for that case: the sender then has no room for those that it lacks either.
fn admit_nodes(
    bytes: &mut &[u8],
    known: &Known,
    newcomers: &mut Vec<ChitchatId>,
    kept: &mut Vec<u8>,
) -> Result<bool, Reason> {
    let size = |id: &ChitchatId| id.serialized_len() + NUMBERS_BYTES;
    let mut listed_bytes = 2 + known.keys().map(size).sum::<usize>();
    let (count, mut entries) = (usize::from(read::<u16>(bytes)?), Vec::new());
    for _ in 0..count {
        let (id, numbers) = read_entry(bytes)?;
        if !known.contains_key(&id) {
            if listed_bytes + size(&id) > MOST_DIGEST_BYTES {
                continue;
            }
            listed_bytes += size(&id);
            newcomers.push(id.clone());
        }
        entries.push((id, numbers));
    }
    newcomers.sort_unstable();
    let is_trimmed = entries.len() < count;
    let unwanted = if is_trimmed { known.len() } else { 0 };
    ((unwanted + entries.len()) as u16).serialize(kept);
    let mut nothing = [0; NUMBERS_BYTES];
    nothing[16..].copy_from_slice(&UP_TO_DATE);
    // Of two entries for one node, the engine takes the later one.
    for id in known.keys().take(unwanted) {
        write_entry(id, &nothing, kept);
    }
    for (id, numbers) in &entries {
        write_entry(id, numbers, kept);
    }
    Ok(is_trimmed)
}

fn read_entry(bytes: &mut &[u8]) -> Result<(ChitchatId, [u8; NUMBERS_BYTES]), Reason> {
    Ok((read(bytes)?, read(bytes)?))
}

fn write_entry(id: &ChitchatId, numbers: &[u8; NUMBERS_BYTES], digest: &mut Vec<u8>) {
    id.serialize(digest);
    digest.extend_from_slice(numbers);
}

/// Of as many as a message may have.
fn length_of_whole_steps(steps: &[u8]) -> usize {
    let (mut rest, mut length) = (steps, 0);
    for _ in 1..MOST_STEPS {
        if rest.is_empty() || read_step(&mut rest).is_err() {
            break;
        }
        length = steps.len() - rest.len();
    }
    length
}

/// Appends blocks, but not their end.
fn pack(steps: &[u8], message: &mut Vec<u8>) -> Result<(), Reason> {
    for block in steps.chunks(BLOCK_BYTES) {
        let packed = zstd::bulk::compress(block, 0).map_err(|_| Reason::Internal)?;
        message.push(1);
        (packed.len() as u16).serialize(message);
        message.extend(packed);
    }
    Ok(())
}
