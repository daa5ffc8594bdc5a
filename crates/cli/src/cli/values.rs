//! Option values with a syntax of their own.

use std::ffi::OsStr;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use clap::builder::{PossibleValue, RangedI64ValueParser, TypedValueParser};
use evenkeel_admin_api::{NodeState, Target, TargetState};
use evenkeel_config::{ValueError, bind_address, limits, target_address, with_default_host};
use evenkeel_types::parse_duration_argument;
use evenkeel_types::{BindAddr, TargetAddr, TargetName, Weight, whole_number};

/// The maximum number of data workers, as in a configuration.
pub(super) const MAX_WORKERS: u16 = limits::MAX_WORKERS as u16;

/// A target, by its address or by its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TargetRef {
    Address(TargetAddr),
    Name(TargetName),
}

impl TargetRef {
    pub(crate) fn matches(&self, target: &Target) -> bool {
        match self {
            Self::Address(address) => target.address.parse().as_ref() == Ok(address),
            Self::Name(name) => target.name.as_deref() == Some(name.as_str()),
        }
    }
}

/// A target that does not exist yet has no name to refer to it by.
pub(super) fn new_target(text: &str) -> Result<TargetRef, String> {
    target(text).map(TargetRef::Address)
}

impl FromStr for TargetRef {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // An IP address without a port would be a valid name, but is a mistake.
        let name = || text.parse().ok().filter(|_| text.parse::<IpAddr>().is_err());
        target(text).map(Self::Address).or_else(|error| name().map(Self::Name).ok_or(error))
    }
}

impl fmt::Display for TargetRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

/// How `--health` checks a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HealthArg {
    /// The check with this name: the target accepts a connection, or replies to a datagram.
    Check(&'static str),
    /// An HTTP GET of this path.
    Http(String),
}

impl FromStr for HealthArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "tcp" => Ok(Self::Check("tcp")),
            "dns" => Ok(Self::Check("dns")),
            "udp" => Ok(Self::Check("udp")),
            path if path.starts_with('/') => Ok(Self::Http(path.to_owned())),
            _ => Err("write tcp, dns, udp, or a path such as /healthz"),
        }
    }
}

/// The certificate of `--tls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TlsFiles {
    /// Create one for this run.
    SelfSigned,
    /// Obtain one for each of these names.
    Automatic(Vec<String>),
    /// One file with both the certificate and its key.
    One(String),
    /// The certificate, and its key.
    Two(String, String),
}

impl FromStr for TlsFiles {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(names) = text.strip_prefix("auto:") {
            return Ok(Self::Automatic(
                names.split(',').map(|name| name.trim().to_owned()).collect(),
            ));
        }
        Ok(match text.split_once(',') {
            None if text == "auto" && !std::path::Path::new(text).exists() => {
                return Err("add the name, as in auto:example.com");
            }
            None if text == "self-signed" => Self::SelfSigned,
            None if text.is_empty() => return Err("write CERT.pem,KEY.pem, or self-signed"),
            None => Self::One(text.to_owned()),
            Some((cert, key)) => Self::Two(cert.to_owned(), key.to_owned()),
        })
    }
}

/// Where the API listens, from `--admin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AdminBind {
    /// Nowhere.
    Off,
    /// At this address.
    At(BindAddr),
}

impl FromStr for AdminBind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "off" {
            return Ok(Self::Off);
        }
        local_bind(text).map(Self::At).map_err(|error| format!("{error}; or off"))
    }
}

impl Default for AdminBind {
    fn default() -> Self {
        Self::At(BindAddr::Ip((Ipv4Addr::LOCALHOST, 9900).into()))
    }
}

/// An address to listen on. A bare port is on loopback, and `:PORT` on every address.
pub(super) fn local_bind(text: &str) -> Result<BindAddr, ValueError> {
    if text.starts_with(':') { bind_address(text) } else { bind_address(&with_default_host(text)) }
}

/// [`local_bind`] for a server that has a single IP socket.
pub(super) fn socket_bind(text: &str) -> Result<SocketAddr, String> {
    match local_bind(text)? {
        BindAddr::Ip(address) => Ok(address),
        BindAddr::Any(port) => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
        BindAddr::Unix(_) => Err("write a port, or an address such as 127.0.0.1:8081".to_owned()),
    }
}

/// A target's address. Without a host, it is on this machine.
pub(super) fn target(text: &str) -> Result<TargetAddr, String> {
    Ok(target_address(&with_default_host(text))?)
}

impl fmt::Display for AdminBind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::At(address) => address.fmt(f),
        }
    }
}

/// `--max-connections`; `none` removes the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionLimit(pub(crate) Option<u32>);

impl FromStr for ConnectionLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "none" {
            return Ok(Self(None));
        }
        let max = u32::try_from(limits::MAX_CONNECTIONS).unwrap_or(u32::MAX);
        let number = whole_number(text).and_then(|n| u32::try_from(n).ok());
        number
            .filter(|n| (1..=max).contains(n))
            .map(|n| Self(Some(n)))
            .ok_or_else(|| format!("write a number from 1 to {max}, or none"))
    }
}

pub(super) fn weight() -> CountParser {
    CountParser { max: Weight::MAX.into() }
}

pub(super) fn priority() -> CountParser {
    CountParser { max: i64::try_from(limits::MAX_PRIORITY).unwrap_or(i64::MAX) }
}

/// Reads a number of a target, which a script may have printed as `3.0`.
#[derive(Debug, Clone)]
pub(super) struct CountParser {
    max: i64,
}

impl TypedValueParser for CountParser {
    type Value = u16;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<u16, clap::Error> {
        let whole = value.to_str().and_then(whole_number).map(|number| number.to_string());
        let value = whole.as_ref().map_or(value, OsStr::new);
        RangedI64ValueParser::new().range(0..=self.max).parse_ref(command, arg, value)
    }
}

/// Offers the values of `--status` for completions. It accepts any value, since the valid ones
/// depend on the requested list.
#[derive(Debug, Clone)]
pub(super) struct StateFilterParser;

impl TypedValueParser for StateFilterParser {
    type Value = String;

    fn parse_ref(
        &self,
        _: &clap::Command,
        _: Option<&clap::Arg>,
        word: &OsStr,
    ) -> Result<String, clap::Error> {
        Ok(word.to_string_lossy().into_owned())
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let of_nodes =
            NodeState::FILTERS.iter().copied().filter(|word| target_states(word).is_empty());
        Some(Box::new(target_words().chain(of_nodes).map(PossibleValue::new)))
    }
}

/// The words that select targets.
pub(crate) fn target_words() -> impl Iterator<Item = &'static str> {
    TargetState::WORDS.iter().copied().chain([HEALTHY, UNHEALTHY])
}

/// The states of targets that a word selects: their names, and also `healthy` and `unhealthy`,
/// which people expect.
pub(crate) fn target_states(word: &str) -> Vec<TargetState> {
    match word {
        HEALTHY => vec![TargetState::Up],
        UNHEALTHY => TargetState::UNHEALTHY.to_vec(),
        word => word.parse().into_iter().collect(),
    }
}

/// Whether a `--status` word selects a target. `healthy` includes unprobed targets that get
/// traffic.
pub(crate) fn selects_target(word: &str, target: &evenkeel_admin_api::Target) -> bool {
    let is_unprobed_in_use = target.state == TargetState::Unknown && !target.pending;
    if word == UNHEALTHY {
        return target.is_unhealthy();
    }
    target_states(word).contains(&target.state) || (word == HEALTHY && is_unprobed_in_use)
}

const HEALTHY: &str = "healthy";
const UNHEALTHY: &str = "unhealthy";

/// A [`duration`] for the API. The longest one fits.
pub(super) fn milliseconds(text: &str) -> Result<u32, String> {
    duration(text).map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX))
}

/// A time as in a configuration; a number without a unit is in seconds.
pub(super) fn period(text: &str) -> Result<Duration, String> {
    Ok(parse_duration_argument(text).map_err(ValueError::from)?)
}

/// A [`period`] that a clock can wait for.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let time = period(text)?;
    // A longer time is a mistake, and could overflow the clock.
    if time > limits::MAX_IDLE_TIMEOUT {
        Err("this is too long; write at most 30d".to_owned())
    } else {
        Ok(time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units() {
        let ms = |text| duration(text).map(|time| time.as_millis());
        assert_eq!(
            (ms("500ms"), ms("30s"), ms("30"), ms("5m")),
            (Ok(500), Ok(30_000), Ok(30_000), Ok(300_000))
        );
        assert_eq!(ms("720h"), Ok(2_592_000_000));
        for wrong in [
            "",
            "s",
            "-1s",
            "1.5s",
            "1 s",
            "1w",
            "99999999999999999999s",
            "721h",
            "18446744073709551615h",
        ] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn limits_are_numbers_or_none() {
        assert_eq!("none".parse(), Ok(ConnectionLimit(None)));
        assert_eq!("200".parse(), Ok(ConnectionLimit(Some(200))));
        for wrong in ["0", "-1", "10000001", "many", ""] {
            assert!(wrong.parse::<ConnectionLimit>().unwrap_err().ends_with("or none"), "{wrong}");
        }
    }

    #[test]
    fn probes_are_paths_or_checks() {
        assert_eq!("tcp".parse(), Ok(HealthArg::Check("tcp")));
        assert_eq!("dns".parse(), Ok(HealthArg::Check("dns")));
        assert_eq!("/up?x=1".parse(), Ok(HealthArg::Http("/up?x=1".into())));
        assert!("healthz".parse::<HealthArg>().is_err());
    }
}
