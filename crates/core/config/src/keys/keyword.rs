//! The keywords of tables in `keys`.

use crate::checked::{
    FlowKeyMode, LineFormat, LogField, LogFormat, LogTime, OnDown, PathForm, Protocol,
    ProxyHeaderMode, ReplyPort,
};
use crate::schema::keyword::Keyword;

impl Keyword for Protocol {
    const ALL: &'static [Self] =
        &[Self::Tcp, Self::Http, Self::Udp, Self::Dns, Self::Dsr, Self::Tunnel];

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for LineFormat {
    const ALL: &'static [Self] = &[Self::Json, Self::Text, Self::Common, Self::Combined];

    fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Text => "text",
            Self::Common => "common",
            Self::Combined => "combined",
        }
    }
}

impl Keyword for LogFormat {
    const ALL: &'static [Self] = &[Self::Json, Self::Text];

    fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Text => "text",
        }
    }
}

impl Keyword for LogField {
    const ALL: &'static [Self] = &Self::ALL;

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for LogTime {
    const ALL: &'static [Self] = &[Self::Auto, Self::Always, Self::Never];

    fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Always => "always",
            Self::Never => "never",
        }
    }
}

impl Keyword for PathForm {
    const ALL: &'static [Self] = &[Self::Canonical, Self::AsReceived];

    fn as_str(self) -> &'static str {
        match self {
            Self::Canonical => "canonical",
            Self::AsReceived => "as-received",
        }
    }
}

impl Keyword for FlowKeyMode {
    const ALL: &'static [Self] = &[Self::Client, Self::ClientAddress, Self::Datagram];

    fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::ClientAddress => "client-address",
            Self::Datagram => "none",
        }
    }
}

impl Keyword for OnDown {
    const ALL: &'static [Self] = &[Self::Move, Self::Keep];

    fn as_str(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Keep => "keep",
        }
    }
}

impl Keyword for ReplyPort {
    const ALL: &'static [Self] = &[Self::Same, Self::Any, Self::Follow];

    fn as_str(self) -> &'static str {
        match self {
            Self::Same => "same",
            Self::Any => "any",
            Self::Follow => "follow",
        }
    }
}

impl Keyword for ProxyHeaderMode {
    const ALL: &'static [Self] = &[Self::First, Self::Every];

    fn as_str(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Every => "every",
        }
    }
}

/// How a listener handles PROXY headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProxyMode {
    Off,
    Accept,
    Require,
}

impl Keyword for ProxyMode {
    const ALL: &'static [Self] = &[Self::Off, Self::Accept, Self::Require];

    fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Require => "require",
        }
    }
}
