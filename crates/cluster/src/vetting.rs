//! Checks gossip before `chitchat` 0.11 gets it, which unpacks without a limit and asserts what only honest nodes keep to. Pure.
//!
//! ```text
//! message = magic (2), version (1), and 0 digest text | 1 digest delta | 2 delta | 3
//! digest  = count (2), and that often: node, heartbeat, two versions
//! delta   = blocks, each 1 (packed) or 2 (plain) with its length (2), and then 0. Together they hold steps:
//! step    = 0 node, two versions | 1 key, value, version, status (1) | 2 the node's highest version
//! ```
//!
//! Numbers are little-endian, and have 8 bytes unless noted.

use chitchat::{ChitchatId, ChitchatMessage, Deserializable};
use evenkeel_base::Reason;

/// The engine takes these nodes into its own digest. With that and a byte, 100 bytes of a datagram must be left for a delta. Its
/// own entry has up to 117.
const MOST_DIGEST_BYTES: usize = 65_507 - 1 - 100 - 117;
/// The engine fills blocks up to this size before it packs them.
const BLOCK_BYTES: usize = 16 * 1024;
/// 4 MiB. An honest delta fits a datagram when it is packed, and the numbers of agents cannot be packed that well.
const MOST_BLOCKS: usize = 256;
/// Each costs the engine far more memory than it has bytes. An honest one takes more than a byte of the datagram.
const MOST_STEPS: usize = 64 * 1024;
/// A node counts on from what it is told about itself, which must not overflow.
const MOST_VERSION: u64 = u64::MAX / 2;

/// The message in these bytes, unless it would harm the engine.
pub(crate) fn vet(mut bytes: &[u8]) -> Result<ChitchatMessage, Reason> {
    check(bytes)?;
    read(&mut bytes)
}

/// Leaves to the engine's parser what that refuses by itself.
fn check(mut bytes: &[u8]) -> Result<(), Reason> {
    let [_, _, _, kind] = read::<[u8; 4]>(&mut bytes)?;
    if matches!(kind, 0 | 1) {
        check_digest(&mut bytes)?;
    }
    if matches!(kind, 1 | 2) {
        check_steps(&unpack(bytes)?)?;
    }
    Ok(())
}

fn check_digest(bytes: &mut &[u8]) -> Result<(), Reason> {
    let before = bytes.len();
    for _ in 0..read::<u16>(bytes)? {
        read::<ChitchatId>(bytes)?;
        read::<[u8; 24]>(bytes)?;
    }
    require(before - bytes.len() <= MOST_DIGEST_BYTES)
}

fn unpack(mut bytes: &[u8]) -> Result<Vec<u8>, Reason> {
    let mut steps = Vec::new();
    for _ in 0..MOST_BLOCKS {
        match read::<u8>(&mut bytes)? {
            0 => return Ok(steps),
            1 => {
                let block = zstd::bulk::decompress(counted(&mut bytes)?, BLOCK_BYTES);
                steps.extend(block.map_err(|_| Reason::BadFrame)?);
            }
            2 => steps.extend_from_slice(counted(&mut bytes)?),
            _ => break,
        }
    }
    Err(Reason::BadFrame)
}

fn check_steps(mut bytes: &[u8]) -> Result<(), Reason> {
    // Of the node that the steps are about.
    let mut highest = 0;
    for _ in 0..MOST_STEPS {
        if bytes.is_empty() {
            return Ok(());
        }
        let version = match read::<u8>(&mut bytes)? {
            0 => {
                read::<ChitchatId>(&mut bytes)?;
                read::<[u8; 16]>(&mut bytes)?;
                highest = 0;
                continue;
            }
            1 => {
                // The engine cuts a key after its first byte, even within a character.
                require(counted(&mut bytes)?.first().is_none_or(u8::is_ascii))?;
                counted(&mut bytes)?;
                let version = read::<u64>(&mut bytes)?;
                read::<u8>(&mut bytes)?;
                version
            }
            2 => read::<u64>(&mut bytes)?,
            _ => break,
        };
        // The engine asserts that no key is newer than its node, and later that no two have the same version.
        require(highest < version && version <= MOST_VERSION)?;
        highest = version;
    }
    Err(Reason::BadFrame)
}

/// Bytes that have their length in front.
fn counted<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], Reason> {
    let length = usize::from(read::<u16>(bytes)?);
    let (front, rest) = bytes.split_at_checked(length).ok_or(Reason::BadFrame)?;
    *bytes = rest;
    Ok(front)
}

fn read<T: Deserializable>(bytes: &mut &[u8]) -> Result<T, Reason> {
    T::deserialize(bytes).map_err(|_| Reason::BadFrame)
}

fn require(is_so: bool) -> Result<(), Reason> {
    if is_so { Ok(()) } else { Err(Reason::BadFrame) }
}
