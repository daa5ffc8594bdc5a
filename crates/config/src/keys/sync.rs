//! `[sync]`.

use super::define::table;
use super::hold::*;
use super::{Kind, Secret};
use crate::limits::MAX_SYNC_PEERS;

table! {
    /// Machines tell each other which client was sent to which target, so that clients keep their targets if another machine
    /// takes over. This concerns pools with `affinity`, and flows of UDP.
    SYNC: TableSync = "sync";

    /// Where the other machines reach this one, by TCP.
    bind: Form = form("an address such as \"10.0.0.1:9910\" or \":9910\"").required();
    /// The other machines. This one may be listed, too, so that all can have the same file.
    peers: List = one_or_list(&Kind::Form { what: "an address such as \"10.0.0.2:9910\"" }, MAX_SYNC_PEERS).required();
    /// What the machines know each other by, and encrypt with: at least 32 characters, the same on all of them.
    secret: One<Secret> = one().required();
}
