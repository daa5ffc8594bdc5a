//! Who goes where: the client table, which remembers the target of each client, and the flows of UDP.
//!
//! Owns: the entries by client address, their limit, which ones are forgotten when (least recently used, or
//! expired), and the index that finds an entry in constant time; which flow a datagram belongs to, through which
//! socket it reaches its target, whose an answer is, and when a flow ends.
//!
//! Does not know: sockets, pools, whether a target is available, clocks or randomness. `now` is the monotonic
//! time since an arbitrary start, and the index's seed is an argument.
//!
//! ```
//! use std::net::IpAddr;
//! use std::time::Duration;
//! use evenkeel_base::TargetId;
//! use evenkeel_flow::{ClientKey, ClientTable};
//!
//! let (ttl, now) = (Duration::from_secs(3600), Duration::from_secs(1));
//! let mut table = ClientTable::new(2048, ttl, 0x5eed);
//! let client = ClientKey::from(IpAddr::from([192, 0, 2, 7]));
//! assert!(table.look_up(client, now).is_none());
//! table.remember(client, TargetId(3), now);
//! assert_eq!(table.look_up(client, now).map(|entry| entry.target), Some(TargetId(3)));
//! ```

mod flows;
mod index;
mod key;
mod mappings;
mod order;
mod records;
mod table;

pub use flows::{Answer, Ended, FlowId, FlowKey, FlowTerms, Flows, Summary};
pub use key::ClientKey;
pub use mappings::Peer;
pub use records::Remembered;
pub use table::{ClientTable, Sighting};
