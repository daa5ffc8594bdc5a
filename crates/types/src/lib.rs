//! Basic types shared by all other crates: names, IDs, addresses, destinations, weights and
//! reasons.
//!
//! Owns: the product's newtypes and fixed enums with their text forms, the check for unsafe
//! characters, the text decoder, vectorised [scans](scan) of header fields, size-limited regular
//! expressions, exponential backoff, the sizes that suit a [`line`](mod@line), and the seeded random
//! generator that sans-I/O crates take as an argument.
//!
//! Does not know: sockets, clocks, configuration files, HTTP, or any other crate here.

mod addr;
mod agent_kind;
mod backoff;
mod byte_reader;
mod capability;
mod congestion;
mod content_coding;
pub mod copy;
mod destination;
mod duration;
mod handover;
mod id_map;
mod labels;
pub mod line;
mod name;
mod nat;
mod number;
pub mod percent;
mod random;
mod reason;
mod regex;
pub mod scan;
mod shell;
mod text;
mod unsafe_chars;

pub use addr::{
    AddrError, BindAddr, ClientAddr, TargetAddr, effective_addr, is_private_ip, parse_host_name,
};
pub use agent_kind::AgentKind;
pub use backoff::Backoff;
pub use byte_reader::{ByteReader, Truncated};
pub use capability::Capability;
pub use congestion::{CongestionControl, CongestionControlError};
pub use content_coding::{CompressionLevel, ContentCoding};
pub use destination::{Destination, DialAddr, OriginalClient, ProxyVersion};
pub use duration::{DURATION_UNITS, DurationError, parse_duration, parse_duration_argument};
pub use handover::HandoverRecord;
pub use id_map::{IdHasher, IdMap};
pub use labels::{LabelError, Labels, Subset};
pub use name::{
    AgentId, FirewallName, IssuerName, ListName, ListenerName, LoginName, MAX_ENDPOINT_BYTES,
    MAX_NAME_BYTES, NameError, NodeId, NodeName, PoolName, RouteName, RouterName, ScriptName,
    TargetId, TargetName, Weight, WorkerId,
};
pub use nat::{is_locally_translated, untranslated};
pub use number::whole_number;
pub use random::SplitMix64;
pub use reason::{Reason, UnknownReason};
pub use regex::{CaptureGroups, MAX_REGEX_BYTES, Regex, RegexError, find_at_top_level};
pub use shell::shell_word;
pub use text::{TextError, decode_text, decode_text_lossy};
pub use unsafe_chars::is_unsafe_char;
