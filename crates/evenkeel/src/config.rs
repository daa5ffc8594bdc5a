//! A configuration, built by calls or read from a file.

use std::fmt::Write as _;
use std::path::Path;

use evenkeel_config::{Extensions, load};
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
        let text = self.text();
        let loaded = load(&text, "ConfigBuilder", &FileSource::here().with(self.extensions));
        Config(
            loaded.map_err(|problems| Error::new(ErrorKind::Config, problems.lines().join("\n"))),
        )
    }

    fn text(&self) -> String {
        let mut text = String::new();
        // The admin API is for whole processes, which have a fixed address; a table `[admin]`
        // switches it on.
        if !self.more.contains("[admin]") {
            text.push_str("admin = { bind = \"off\" }\n");
        }
        text.push_str("[listener.main]\nprotocol = \"http\"\npool = \"main\"\n");
        if let Some(listen) = &self.listen {
            let _ = writeln!(text, "bind = {}", quoted(listen));
        }
        text.push_str(&self.listener);
        let servers: Vec<String> = self.servers.iter().map(|server| quoted(server)).collect();
        let _ = writeln!(text, "[pool.main]\ntargets = [{}]", servers.join(", "));
        if let Some(algorithm) = self.algorithm {
            let _ = writeln!(text, "algorithm = {}", quoted(algorithm.as_str()));
        }
        if let Some(path) = &self.health {
            let _ = writeln!(text, "health = {}", quoted(path));
        }
        text + &self.pool + &self.more
    }
}

/// A JSON string is also a valid TOML string.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
