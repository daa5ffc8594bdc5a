//! One file per verb. The verbs that serve use `serve`.

pub(crate) mod agent;
pub(crate) mod check;
pub(crate) mod completions;
pub(crate) mod connection;
pub(crate) mod doctor;
pub(crate) mod explain;
pub(crate) mod forward;
pub(crate) mod import;
pub(crate) mod man;
pub(crate) mod node;
pub(crate) mod one_line;
pub(crate) mod origin;
pub(crate) mod plan;
pub(crate) mod reload;
pub(crate) mod replay;
pub(crate) mod rollback;
pub(crate) mod route;
pub(crate) mod status;
pub(crate) mod target;
pub(crate) mod top;
pub(crate) mod upgrade;
pub(crate) mod vrrp;
