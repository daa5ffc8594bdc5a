//! The configuration behind commands such as `evenkeel http :8080 a:80 b:80`.

use std::collections::HashSet;
use std::fmt;

use evenkeel_balance::{Algorithm, UnknownAlgorithm};
use evenkeel_types::BindAddr;

use crate::Protocol;
use evenkeel_schema::diagnostics::suggest::nearest;
use evenkeel_schema::diagnostics::value_error::ValueError;
use evenkeel_schema::limits::MAX_TARGETS;
use evenkeel_schema::read::ReadContext;
use evenkeel_schema::source::Source;
use evenkeel_schema::tree::Table;
use evenkeel_schema::values::unsafe_chars::find_unsafe_char;
use evenkeel_schema::values::{address, lists};

/// Why a command's arguments are invalid: one sentence with advice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageError(String);

impl fmt::Display for UsageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for UsageError {}

/// The keys of a listener `main` on `listen`, and of a pool `main` with `targets`. The arguments
/// are checked here, because the advice for files does not fit a command line. For targets with
/// `https://`, `source` provides the authorities that the system trusts.
///
/// # Errors
/// The first invalid argument.
pub fn tree_from_args(
    protocol: Protocol,
    listen: &str,
    targets: &[String],
    algorithm: Option<&str>,
    source: &dyn Source,
) -> Result<Table, UsageError> {
    let bind = listen_address(listen)?;
    let mut tree = listener(&bind, protocol).with("listener.main.pool", "main");
    if let Some(algorithm) = algorithm {
        tree.set("pool.main.algorithm", named_algorithm(algorithm)?.as_str());
    }
    if protocol == Protocol::Udp && matches!(bind, BindAddr::Unix(_)) {
        return Err(UsageError(format!(
            "cannot listen on {listen:?}: UDP needs a port, such as :53"
        )));
    }
    if protocol == Protocol::Udp && is_dns(&bind) {
        tree.set("listener.main.udp.answers", 1);
    }
    tree.set("pool.main.targets", members(targets)?);
    if is_https(targets)? {
        ReadContext::new(source, crate::all_sections).authorities().map_err(|cause| {
            UsageError(format!("the certificates of targets cannot be verified: {cause}"))
        })?;
        tree.set("pool.main.tls", Table::new());
    }
    Ok(tree)
}

/// The keys of a listener `main` on `listen` that serves the files in `root`.
///
/// # Errors
/// The first invalid argument.
pub fn tree_for_files(
    listen: &str,
    root: &str,
    fallback: Option<&str>,
    source: &dyn Source,
) -> Result<Table, UsageError> {
    let bind = listen_address(listen)?;
    if let Some(cause) = source.served_folder(root).map_or_else(Some, |folder| folder.problem) {
        return Err(UsageError(format!("cannot serve files from {root:?}: {cause}")));
    }
    let mut route = Table::new().with("files.root", root);
    if let Some(fallback) = fallback {
        route.set("files.fallback", fallback);
    }
    Ok(listener(&bind, Protocol::Http).with("listener.main.route", [route]))
}

fn listen_address(listen: &str) -> Result<BindAddr, UsageError> {
    read(&address::with_any_host(listen), address::bind)
        .map_err(|value_error| usage(&format!("cannot listen on {listen:?}"), value_error))
}

fn listener(bind: &BindAddr, protocol: Protocol) -> Table {
    Table::new()
        .with("listener.main.bind", bind.to_string())
        .with("listener.main.protocol", protocol.as_str())
}

/// Whether this is the DNS port, where each query gets one reply.
fn is_dns(bind: &BindAddr) -> bool {
    match bind {
        BindAddr::Ip(address) => address.port() == 53,
        BindAddr::Any(port) => *port == 53,
        BindAddr::Unix(_) => false,
    }
}

fn named_algorithm(word: &str) -> Result<Algorithm, UsageError> {
    word.parse().map_err(|error: UnknownAlgorithm| {
        match nearest(word, Algorithm::ALL.iter().map(|known| known.as_str())) {
            Some(near) => {
                UsageError(format!("{word:?} is not an algorithm; did you mean {near:?}?"))
            }
            None => UsageError(error.to_string()),
        }
    })
}

/// Parses an argument with `read`.
fn read<T>(text: &str, read: impl FnOnce(&str) -> Result<T, ValueError>) -> Result<T, ValueError> {
    if find_unsafe_char(text).is_some() {
        return Err(ValueError::without_advice("it has a hidden character"));
    }
    read(text)
}

/// One sentence: what is invalid, why, and what to do. Never repeats a secret.
fn usage(what: &str, value_error: ValueError) -> UsageError {
    let ValueError { message, advice, is_secret } = value_error;
    let advice = advice.map_or(String::new(), |advice| format!("; {advice}"));
    UsageError(if is_secret {
        format!("{message}{advice}")
    } else {
        format!("{what}: {message}{advice}")
    })
}

/// Whether to use TLS with the targets. They form one pool, so all must agree.
fn is_https(targets: &[String]) -> Result<bool, UsageError> {
    let find_scheme =
        |wanted: bool| targets.iter().find(|target| address::url_uses_tls(target) == Some(wanted));
    match (find_scheme(true), find_scheme(false)) {
        (Some(https), Some(http)) => Err(UsageError(format!(
            "{https} uses TLS, but {http} does not; write the same scheme for all"
        ))),
        (https, _) => Ok(https.is_some()),
    }
}

fn members(targets: &[String]) -> Result<Vec<String>, UsageError> {
    if targets.is_empty() {
        return Err(UsageError("there is no target; add at least one HOST:PORT".into()));
    }
    if targets.len() > MAX_TARGETS {
        return Err(UsageError(format!(
            "there are {} targets; a pool can have at most {MAX_TARGETS}",
            targets.len()
        )));
    }
    let mut seen = HashSet::new();
    let mut members = Vec::with_capacity(targets.len());
    for text in targets {
        let address =
            read(&address::with_default_host(text), address::target).map_err(|error| {
                let separate = lists::split(text)
                    .map(|parts| format!("separate them with spaces: {}", parts.join(" ")));
                let error = ValueError { advice: separate.or(error.advice), ..error };
                usage(&format!("{text:?} is not a target"), error)
            })?;
        if !seen.insert(address::normalized_key(&address)) {
            return Err(UsageError(format!("the target {address} is listed twice; write it once")));
        }
        members.push(address.to_string());
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, EmptySource, load, load_tree, to_toml};

    fn config_from_args(
        protocol: Protocol,
        listen: &str,
        targets: &[String],
        algorithm: Option<&str>,
        source: &dyn Source,
    ) -> Result<Config, UsageError> {
        let tree = tree_from_args(protocol, listen, targets, algorithm, source)?;
        Ok(load_tree(tree, "x", source).unwrap().0)
    }

    fn config(listen: &str, targets: &[&str], algorithm: Option<&str>) -> Result<Config, String> {
        let targets: Vec<String> = targets.iter().map(|t| (*t).to_owned()).collect();
        config_from_args(Protocol::Http, listen, &targets, algorithm, &EmptySource)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn prints_as_the_file_that_means_the_same() {
        let config = config(":8080", &["a:1", "10.0.0.2:80"], Some("maglev")).unwrap();
        let text = to_toml(&config);
        assert_eq!(
            text,
            "[listener.main]\nbind = [\":8080\"]\nprotocol = \"http\"\npool = \"main\"\n\n\
             [pool.main]\nalgorithm = \"maglev\"\ntargets = [\"a:1\", \"10.0.0.2:80\"]\n"
        );
        assert_eq!(load(&text, "x", &EmptySource).unwrap(), config);
    }

    #[test]
    fn dns_port_expects_one_reply() {
        let text = |listen| {
            let targets = ["10.0.0.2:53".to_owned()];
            to_toml(&config_from_args(Protocol::Udp, listen, &targets, None, &EmptySource).unwrap())
        };
        assert!(
            text(":53").contains(
                "protocol = \"udp\"\npool = \"main\"\n\n[listener.main.udp]\nanswers = 1\n"
            )
        );
        assert!(!text(":54").contains("answers"));
        assert!(
            config_from_args(Protocol::Udp, "unix:/a", &["a:1".into()], None, &EmptySource)
                .is_err()
        );
    }

    #[test]
    fn invalid_arguments_are_named() {
        let error =
            |listen, targets: &[&str], algorithm| config(listen, targets, algorithm).unwrap_err();
        assert!(
            error("80800", &["a:1"], None)
                .starts_with("cannot listen on \"80800\": \"80800\" is not a port")
        );
        assert!(error(":1", &["a:1,b:1"], None).ends_with("separate them with spaces: a:1 b:1"));
        assert!(
            error(":1", &["a"], None).starts_with("\"a\" is not a target: the port is missing")
        );
        assert_eq!(
            error(":1", &["a:1", "a:1"], None),
            "the target a:1 is listed twice; write it once"
        );
        assert_eq!(error(":1", &[], None), "there is no target; add at least one HOST:PORT");
        assert!(error(":1", &["a:1"], Some("maglv")).ends_with("did you mean \"maglev\"?"));
        assert!(
            error(":1", &["https://a:1"], None)
                .starts_with("the certificates of targets cannot be verified")
        );
        assert!(
            error(":1", &["https://a", "http://b"], None)
                .ends_with("write the same scheme for all")
        );
        assert!(!error(":1", &["http://me:hunter2@a:1"], None).contains("hunter2"));
        assert!(error(":1", &["unix:/a\u{202e}b"], None).contains("\\u{202e}"));
    }
}
