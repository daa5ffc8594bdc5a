//! `evenkeel http`, `tcp`, `udp` and `files`: a balancer without a configuration file.
//!
//! The arguments are turned into a value tree, which is checked like any file, so that there is
//! only one set of defaults and rules.

use evenkeel_config::{
    CertificateName, Config, Problem, Protocol, Table, Value, load_tree, to_toml, tree_for_files,
    tree_from_args, with_any_host,
};
use evenkeel_server::FileSource;
use evenkeel_types::BindAddr;

use crate::cli::{AdminBind, FilesArgs, HealthArg, OneLineArgs, ServeArgs, TlsFiles};
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::self_signed::SelfSignedCert;
use crate::serve;

/// The environment variable with the token. If set, it protects the admin API of a one-line
/// command; the client reads it too.
const TOKEN_VARIABLE: &str = "EVENKEEL_ADMIN_TOKEN";

/// Balances over targets.
pub(crate) fn run(protocol: Protocol, line: &OneLineArgs) -> Result<Exit, CliError> {
    serve_or_print(balancer_tree(protocol, line)?, &line.serve)
}

/// Serves a folder.
pub(crate) fn run_files(args: &FilesArgs) -> Result<Exit, CliError> {
    let tree =
        tree_for_files(&args.listen, &args.root, args.fallback.as_deref(), &FileSource::here());
    serve_or_print(tree.map_err(|error| CliError::usage(error.to_string()))?, &args.serve)
}

fn serve_or_print(tree: Table, line: &ServeArgs) -> Result<Exit, CliError> {
    let made = match &line.tls {
        Some(TlsFiles::SelfSigned) if line.print_config => {
            let message = "a configuration file needs certificate files: write --tls CERT,KEY";
            return Err(CliError::usage(message));
        }
        Some(TlsFiles::SelfSigned) => Some(
            SelfSignedCert::new()
                .map_err(|error| CliError::failed(format!("cannot make a certificate: {error}")))?,
        ),
        _ => None,
    };
    let certificate = made.as_ref().map(|made| made.path().to_string_lossy());
    let has_token = std::env::var_os(TOKEN_VARIABLE).is_some_and(|token| !token.is_empty());
    let config = config(tree, line, has_token, certificate.as_deref())?;
    if line.print_config {
        return output::print(&to_toml(&config));
    }
    match line.admin {
        Some(_) => serve::run_config(config),
        None => serve::run_with_any_admin_port(config),
    }
}

/// `made`: the path of the self-signed certificate.
fn config(
    tree: Table,
    line: &ServeArgs,
    has_token: bool,
    made: Option<&str>,
) -> Result<Config, CliError> {
    if let Some(AdminBind::At(address)) = &line.admin
        && !has_token
        && !is_local(address)
    {
        // The configuration's check would report the same, but with advice for files.
        return Err(CliError::usage(format!(
            "without a token, the admin API would be open to anyone who can reach {address}; set \
             {TOKEN_VARIABLE}, or --admin 127.0.0.1:9900 or unix:/path"
        )));
    }
    if let Some(TlsFiles::Automatic(names)) = &line.tls
        && !line.acme.accept_terms
        && let Some(name) =
            names.iter().filter_map(|name| CertificateName::new(name)).find(|name| !name.is_local())
    {
        return Err(CliError::usage(format!(
            "a certificate for {name} comes from Let's Encrypt; read its terms of service at \
             https://letsencrypt.org/repository/, and add --accept-terms"
        )));
    }
    check(with_options(tree, line, has_token, made))
}

/// Checks the keys that a command line stands for. Problems leave out their keys, since the user
/// has not written those.
pub(super) fn check(tree: Table) -> Result<Config, CliError> {
    let loaded = load_tree(tree, "the command line", &FileSource::here());
    loaded.map(|(config, _)| config).map_err(|problems| {
        CliError::usage(problems.list.iter().map(Problem::text).collect::<Vec<_>>().join("\n"))
    })
}

fn is_local(address: &BindAddr) -> bool {
    match address {
        BindAddr::Ip(address) => address.ip().to_canonical().is_loopback(),
        BindAddr::Any(_) => false,
        BindAddr::Unix(_) => true,
    }
}

/// Adds the keys that correspond to the options.
fn with_options(mut tree: Table, line: &ServeArgs, has_token: bool, made: Option<&str>) -> Table {
    let admin = line.admin.clone().unwrap_or_default();
    tree.set("admin.bind", admin.to_string());
    if has_token && admin != AdminBind::Off {
        tree.set("admin.token.env", TOKEN_VARIABLE);
    }
    if let Some(workers) = line.workers {
        tree.set("workers.count", workers);
    }
    let certificate: Option<Value> = match &line.tls {
        Some(TlsFiles::SelfSigned) => made.map(Into::into),
        Some(TlsFiles::One(file)) => Some(file.into()),
        Some(TlsFiles::Two(cert, key)) => {
            Some(Table::new().with("cert", cert).with("key", key).into())
        }
        Some(TlsFiles::Automatic(names)) => {
            tree.set("listener.main.tls.automatic.names", names.clone());
            None
        }
        None => None,
    };
    if line.acme.accept_terms {
        tree.set("issuer.main.accept_terms", true);
    }
    if let Some(directory) = &line.acme.acme_directory {
        tree.set("issuer.main.directory", directory);
    }
    if let Some(address) = &line.acme.redirect_from {
        tree.set("listener.main.tls.redirect_from", with_any_host(address).to_string());
    }
    if line.acme.http3 {
        tree.set("listener.main.http3", true);
    }
    if let Some(certificate) = certificate {
        tree.set("listener.main.tls.certificates", [certificate]);
    }
    tree
}

/// The keys of the listener and its pool.
fn balancer_tree(protocol: Protocol, line: &OneLineArgs) -> Result<Table, CliError> {
    let algorithm = Some(line.algorithm.as_str());
    let mut tree =
        tree_from_args(protocol, &line.listen, &line.targets, algorithm, &FileSource::here())
            .map_err(|error| CliError::usage(error.to_string()))?;
    match &line.health {
        Some(HealthArg::Check(name)) => tree.set("pool.main.health.check", *name),
        Some(HealthArg::Http(path)) => {
            tree.set("pool.main.health", Table::new().with("check", "http").with("path", path));
        }
        None => {}
    }
    if let Some(timeout) = &line.timeout {
        let keys: &[&str] = match protocol {
            Protocol::Http => &["timeouts.response", "timeouts.stream_idle", "timeouts.write"],
            _ => &["idle_timeout"],
        };
        for key in keys {
            tree.set(&format!("listener.main.{key}"), timeout);
        }
    }
    if line.sticky {
        tree.set("pool.main.affinity.by", "client-ip");
    }
    Ok(tree)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use evenkeel_config::{Check, WorkerCount};
    use evenkeel_server::load_text;

    use super::*;

    fn line() -> OneLineArgs {
        OneLineArgs {
            listen: ":8080".into(),
            targets: vec!["a:1".into(), "b:1".into()],
            algorithm: "round-robin".into(),
            health: None,
            sticky: false,
            timeout: None,
            serve: ServeArgs {
                acme: Default::default(),
                tls: None,
                admin: None,
                workers: None,
                print_config: false,
            },
        }
    }

    fn made(line: &OneLineArgs) -> Result<Config, String> {
        let tree = balancer_tree(Protocol::Http, line);
        tree.and_then(|tree| config(tree, &line.serve, false, None)).map_err(|failure| {
            assert_eq!(failure.exit, Exit::Usage);
            failure.message
        })
    }

    #[test]
    fn without_options_it_is_the_plain_one_liner() {
        let line = line();
        let plain =
            tree_from_args(Protocol::Http, &line.listen, &line.targets, None, &FileSource::here())
                .unwrap();
        assert_eq!(made(&line).unwrap(), check(plain).unwrap());
    }

    #[test]
    fn a_token_in_the_environment_guards_the_api() {
        let keys = |line, has_token| with_options(Table::new(), &line, has_token, None);
        let open = Table::new().with("admin.bind", "127.0.0.1:9900");
        assert_eq!(keys(line().serve, false), open);
        assert_eq!(keys(line().serve, true), open.with("admin.token.env", "EVENKEEL_ADMIN_TOKEN"));
        let off = ServeArgs { admin: Some(AdminBind::Off), ..line().serve };
        assert_eq!(keys(off, true), Table::new().with("admin.bind", "off"));
    }

    #[test]
    fn options_become_tables_and_the_printed_file_means_the_same() {
        let line = OneLineArgs {
            algorithm: "maglev".into(),
            health: Some(HealthArg::Http("/up?a=\"b\"".replace('"', "%22"))),
            sticky: true,
            serve: ServeArgs {
                admin: "unix:/run/x.sock".parse().ok(),
                workers: Some(3),
                ..line().serve
            },
            ..line()
        };
        let config = made(&line).unwrap();
        let pool = config.pool("main").unwrap();
        let Check::Http(check) = &pool.health.as_ref().unwrap().probes[0].check else {
            panic!("{:?}", pool.health);
        };
        assert_eq!(&*check.path, "/up?a=%22b%22");
        assert!(pool.affinity.is_some());
        assert!(matches!(config.workers, WorkerCount::Fixed(n) if n.get() == 3));
        assert_eq!(load_text(&to_toml(&config), Path::new("x")).unwrap(), config);
        let tcp = made(&OneLineArgs {
            health: Some(HealthArg::Check("tcp")),
            serve: ServeArgs { admin: Some(AdminBind::Off), ..line.serve },
            ..line
        })
        .unwrap();
        assert_eq!(tcp.pool("main").unwrap().health.as_ref().unwrap().probes[0].check, Check::Tcp);
        assert!(tcp.admin.is_none());
    }

    #[test]
    fn timeout_applies_to_each_protocol() {
        let line = OneLineArgs { timeout: Some("7m".into()), ..line() };
        for (protocol, key) in [
            (Protocol::Http, "response"),
            (Protocol::Tcp, "idle_timeout"),
            (Protocol::Udp, "idle_timeout"),
        ] {
            let printed = to_toml(&check(balancer_tree(protocol, &line).unwrap()).unwrap());
            assert!(printed.contains(&format!("{key} = \"7m\"")), "{printed}");
        }
    }

    #[test]
    fn wrong_words_are_usage_errors_with_a_remedy() {
        let wrong = |change: fn(&mut OneLineArgs)| {
            let mut line = line();
            change(&mut line);
            made(&line).unwrap_err()
        };
        assert!(wrong(|line| line.listen = "80800".into()).contains("is not a port"));
        assert!(wrong(|line| line.targets.push("a:1".into())).contains("twice"));
        let open = wrong(|line| line.serve.admin = ":9900".parse().ok());
        assert!(open.contains("open to anyone") && open.contains(TOKEN_VARIABLE), "{open}");
        let shared = wrong(|line| {
            line.listen = "127.0.0.1:8080".into();
            line.serve.admin = "127.0.0.1:8080".parse().ok();
        });
        assert!(shared.contains("already in use by the admin API"), "{shared}");
        for path in ["/a b", "/\"\n[x]", "/\u{7f}"] {
            let mut line = line();
            line.health = Some(HealthArg::Http(path.into()));
            let error = made(&line).unwrap_err();
            assert!(error.contains("is not a path"), "{path:?}: {error}");
        }
    }
}
