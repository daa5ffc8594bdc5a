//! A configuration, built by calls or read from a file.

use std::path::Path;

use evenkeel_config::{Extensions, Problems, Table, Value, load_tree, parse_tree};
use evenkeel_server::{FileSource, load_file_with};

use crate::{Error, ErrorKind, LoadBalancingAlgorithm};

/// A checked configuration, or what is wrong with it: [`Server::run`](crate::Server::run)
/// reports that.
#[derive(Debug)]
pub struct Config(pub(crate) Result<evenkeel_server::Config, Error>);

impl Config {
    /// Reads a configuration file, as `evenkeel run` does.
    pub fn from_file(path: impl AsRef<Path>) -> Self {
        Self::from_file_with(path, Extensions::new())
    }

    /// Reads a configuration file that may use these extensions.
    pub fn from_file_with(path: impl AsRef<Path>, extensions: Extensions) -> Self {
        let loaded = load_file_with(path.as_ref(), extensions);
        Self(loaded.map(|(config, _)| config).map_err(|error| Error::new(ErrorKind::Config, error)))
    }

    /// Whether it is valid.
    ///
    /// # Errors
    /// Everything that is wrong with it.
    pub fn check(&self) -> Result<(), &Error> {
        self.0.as_ref().map(drop)
    }
}

/// Builds the configuration of an HTTP balancer with one address and one group of servers.
#[derive(Debug, Clone, Default)]
pub struct ConfigBuilder {
    listen: Option<String>,
    servers: Vec<String>,
    algorithm: Option<LoadBalancingAlgorithm>,
    health: Option<String>,
    listener: String,
    pool: String,
    more: String,
    extensions: Extensions,
}

impl ConfigBuilder {
    /// Without a server, and with every default.
    pub fn new() -> Self {
        Self::default()
    }

    /// Where to accept clients: `127.0.0.1:8080`, `[::1]:8080`, or `:8080` for all addresses. With
    /// port 0, the kernel chooses one; see [`Server::address`](crate::Server::address).
    #[must_use]
    pub fn listen_address(mut self, address: impl Into<String>) -> Self {
        self.listen = Some(address.into());
        self
    }

    /// The servers that requests are balanced over, as URLs or as `HOST:PORT`.
    #[must_use]
    pub fn upstream_servers<S: Into<String>>(
        mut self,
        servers: impl IntoIterator<Item = S>,
    ) -> Self {
        self.servers.extend(servers.into_iter().map(Into::into));
        self
    }

    /// How a server is chosen; by default, they take turns.
    #[must_use]
    pub fn load_balancing_algorithm(mut self, algorithm: LoadBalancingAlgorithm) -> Self {
        self.algorithm = Some(algorithm);
        self
    }

    /// Requests this path from each server every few seconds, and leaves out those that fail the
    /// check.
    #[must_use]
    pub fn health_check(mut self, path: impl Into<String>) -> Self {
        self.health = Some(path.into());
        self
    }

    /// Code of your own, which the configuration may then use by name; see
    /// [`extend`](crate::extend).
    #[must_use]
    pub fn extensions(mut self, extensions: Extensions) -> Self {
        self.extensions = extensions;
        self
    }

    /// Adds keys of a configuration file to the listener, such as `compress = true`.
    #[must_use]
    pub fn listener(mut self, keys: impl AsRef<str>) -> Self {
        self.listener.extend([keys.as_ref(), "\n"]);
        self
    }

    /// Adds keys of a configuration file to the pool, such as `slow_start = "1m"`.
    #[must_use]
    pub fn pool(mut self, keys: impl AsRef<str>) -> Self {
        self.pool.extend([keys.as_ref(), "\n"]);
        self
    }

    /// Adds tables of a configuration file, such as `[pool.main.retry]`. The listener and the pool
    /// of this builder are called `main`.
    #[must_use]
    pub fn toml(mut self, tables: impl AsRef<str>) -> Self {
        self.more.push_str(tables.as_ref());
        self.more.push('\n');
        self
    }

    /// Checks everything. Problems are reported when the server runs, or by [`Config::check`].
    pub fn build(self) -> Config {
        let loaded = self.tree().and_then(|tree| {
            load_tree(tree, ORIGIN, &FileSource::here().with(self.extensions)).map_err(error)
        });
        Config(loaded.map(|(config, _)| config))
    }

    /// Parses what the caller gave as TOML, and adds the values of the other methods.
    fn tree(&self) -> Result<Table, Error> {
        let Self { listener, pool, more, .. } = self;
        let text = format!("[listener.main]\n{listener}[pool.main]\n{pool}{more}");
        let mut tree = parse_tree(&text, ORIGIN).map_err(error)?;
        // The admin API is for whole processes, which have a fixed address; a table `[admin]`
        // switches it on.
        if !tree.contains_key("admin") {
            tree.set("admin.bind", "off");
        }
        for (section, key, value) in [
            ("listener", "protocol", Some(Value::from("http"))),
            ("listener", "pool", Some("main".into())),
            ("listener", "bind", self.listen.as_ref().map(Into::into)),
            ("pool", "targets", Some(self.servers.iter().collect())),
            ("pool", "algorithm", self.algorithm.map(|algorithm| algorithm.as_str().into())),
            ("pool", "health", self.health.as_ref().map(Into::into)),
        ] {
            let Some(value) = value else { continue };
            let table = tree.table_mut(section).table_mut("main");
            if table.contains_key(key) {
                let message = "this key is set twice; keep one of them";
                return Err(Error::new(
                    ErrorKind::Config,
                    format!("{ORIGIN}: {section}.main.{key}: {message}"),
                ));
            }
            table.set(key, value);
        }
        Ok(tree)
    }
}

/// What messages call a built configuration.
const ORIGIN: &str = "ConfigBuilder";

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn error(problems: Problems) -> Error {
    Error::new(ErrorKind::Config, problems.lines().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn builder() -> ConfigBuilder {
        ConfigBuilder::new().listen_address("127.0.0.1:0")
    }

    fn message(builder: ConfigBuilder) -> String {
        builder.build().check().unwrap_err().to_string()
    }

    #[test]
    fn problems_name_their_keys() {
        let found = message(builder().upstream_servers(["a:1", "b\u{7f}\"]\n[x]"]));
        assert!(found.starts_with("ConfigBuilder: pool.main.targets[1]: "), "{found}");
        let found = message(builder().listener("bind = ':1'"));
        assert!(found.contains("listener.main.bind: this key is set twice"), "{found}");
        assert!(message(builder().pool("slow_start =")).contains("this is not TOML"));
    }

    #[test]
    fn only_a_table_switches_the_admin_api_on() {
        let has_admin = |toml| builder().toml(toml).build().0.unwrap().admin.is_some();
        assert!(has_admin("[admin]") && !has_admin("# no [admin]"));
    }
}
