//! Which lines the process log has: a level, and other levels for modules.

use std::fmt;
use std::str::FromStr;

use crate::diagnostics::suggest::nearest;
use crate::diagnostics::value_error::ValueError;

/// Bounds the cost of matching an event.
const MAX_MODULES: usize = 32;
const MAX_MODULE_BYTES: usize = 128;

/// Severity; the most severe level compares as the least.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Something must be fixed.
    Error,
    /// An operator should know of this.
    Warn,
    /// Normal operation.
    #[default]
    Info,
    /// Single connections, attempts, probes and look-ups.
    Debug,
}

/// A filter such as `info,evenkeel_discovery=debug`. The default is `info`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogFilter {
    /// The lowest level that is written, unless a module has its own.
    pub level: LogLevel,
    /// Module paths without repetitions. Each applies to all modules that begin with it, and the
    /// longest match counts.
    pub modules: Vec<(String, LogLevel)>,
}

impl LogLevel {
    /// The name used in configurations and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
        }
    }

    fn parse(word: &str) -> Result<Self, String> {
        let all = [Self::Error, Self::Warn, Self::Info, Self::Debug];
        let level = all.into_iter().find(|level| level.as_str() == word);
        level
            .ok_or_else(|| format!("{word:?} is not a log level; write error, warn, info or debug"))
    }
}

impl LogFilter {
    /// The crates that log, and the prefixes that select several of them.
    pub const MODULES: &[&str] = &[
        "chitchat",
        "evenkeel",
        "evenkeel_access_sources",
        "evenkeel_acme",
        "evenkeel_admin",
        "evenkeel_agent",
        "evenkeel_cluster",
        "evenkeel_deploy",
        "evenkeel_discovery",
        "evenkeel_dsr",
        "evenkeel_fleet",
        "evenkeel_health_check",
        "evenkeel_http",
        "evenkeel_kubernetes",
        "evenkeel_peer_sync",
        "evenkeel_script",
        "evenkeel_server",
        "evenkeel_sleep",
        "evenkeel_state",
        "evenkeel_telemetry",
        "evenkeel_tunnel_server",
        "evenkeel_vrrp",
        "hickory",
        "hickory_proto",
    ];

    /// A problem and advice for each module that is not among [`LogFilter::MODULES`]. Such a filter
    /// is valid, so that a configuration still loads after a module was renamed.
    pub fn unknown_modules(&self) -> impl Iterator<Item = (String, String)> {
        let crates = self.modules.iter().filter_map(|(module, _)| module.split("::").next());
        crates.filter(|name| !Self::MODULES.contains(name)).map(|name| {
            let known = || Self::MODULES.iter().copied();
            let meant = match name {
                "h2" | "evenkeel_http1" | "evenkeel_http2" => Some("evenkeel_http"),
                _ => known()
                    .find(|known| known.strip_prefix("evenkeel_") == Some(name))
                    .or_else(|| nearest(name, known())),
            };
            let advice = match meant {
                Some(meant) => format!("did you mean `{meant}`?"),
                None => format!("the modules are {}", Self::MODULES.join(", ")),
            };
            (format!("there is no log module `{name}`"), advice)
        })
    }
}

impl FromStr for LogFilter {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        Self::parse(text).map_err(ValueError::without_advice)
    }
}

impl LogFilter {
    fn parse(text: &str) -> Result<Self, String> {
        let mut level = None;
        let mut modules: Vec<(String, LogLevel)> = Vec::new();
        for part in text.split(',').map(str::trim) {
            let Some((module, word)) = part.split_once('=') else {
                let parsed = LogLevel::parse(part);
                let parsed = parsed.map_err(|error| format!("{error}, or MODULE=LEVEL"))?;
                if level.replace(parsed).is_some() {
                    return Err("only one level may be without a module; remove one".to_owned());
                }
                continue;
            };
            let module = module_path(module.trim())?;
            if modules.iter().any(|(other, _)| *other == module) {
                return Err(format!("the module {module} has two levels; remove one"));
            }
            if modules.len() == MAX_MODULES {
                return Err(format!("these are too many modules; write at most {MAX_MODULES}"));
            }
            modules.push((module, LogLevel::parse(word.trim())?));
        }
        Ok(Self { level: level.unwrap_or_default(), modules })
    }
}

impl fmt::Display for LogFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.level.as_str())?;
        self.modules
            .iter()
            .try_for_each(|(module, level)| write!(f, ",{module}={}", level.as_str()))
    }
}

/// Accepts the name of a package too, which has `-` where its module has `_`.
fn module_path(text: &str) -> Result<String, String> {
    let path = text.replace('-', "_");
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    if path.len() <= MAX_MODULE_BYTES && path.split("::").all(is_name) {
        Ok(path)
    } else {
        Err(format!("{text:?} is not a module; write a name such as evenkeel_discovery"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_printed_in_one_form() {
        for (text, printed) in [
            ("debug", "debug"),
            ("chitchat=warn", "info,chitchat=warn"),
            (" evenkeel-vrrp = debug , warn", "warn,evenkeel_vrrp=debug"),
            ("error,evenkeel_state::select=debug", "error,evenkeel_state::select=debug"),
        ] {
            let filter: LogFilter = text.parse().unwrap();
            assert_eq!(filter.to_string(), printed);
            assert_eq!(printed.parse(), Ok(filter.clone()));
            assert_eq!(filter.unknown_modules().count(), 0, "{text}");
        }
    }

    #[test]
    fn bad_filters_are_explained() {
        let many: Vec<_> = (0..=MAX_MODULES).map(|n| format!("m{n}=info")).collect();
        for (text, error) in [
            ("", "\"\" is not a log level"),
            ("trace", "\"trace\" is not a log level; write error, warn, info or debug"),
            ("chitchat", "or MODULE=LEVEL"),
            ("chitchat:debug", "or MODULE=LEVEL"),
            ("chitchat=debugg", "\"debugg\" is not a log level"),
            ("info,debug", "only one level"),
            ("=debug", "\"\" is not a module"),
            ("a\nb=debug", "\"a\\nb\" is not a module"),
            ("a-b=debug,a_b=info", "the module a_b has two levels"),
            (&many.join(","), "too many modules"),
        ] {
            let found = text.parse::<LogFilter>().unwrap_err().to_string();
            assert!(found.contains(error), "{text}: {found}");
        }
    }

    #[test]
    fn unknown_modules_get_advice() {
        for (module, advice) in [
            ("evenkeel_discovry::dns", "did you mean `evenkeel_discovery`?"),
            ("vrrp", "did you mean `evenkeel_vrrp`?"),
            ("h2", "did you mean `evenkeel_http`?"),
            ("openssl", "the modules are chitchat, evenkeel, "),
        ] {
            let filter: LogFilter = format!("{module}=debug").parse().unwrap();
            let (_, found) = filter.unknown_modules().next().unwrap();
            assert!(found.starts_with(advice), "{module}: {found}");
        }
    }
}
