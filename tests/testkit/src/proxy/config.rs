//! A builder for configurations. What a test is about is written as TOML; everything else has a
//! default.

use std::fmt::{self, Display};

/// All values of the key `algorithm`.
pub const ALGORITHMS: [&str; 12] = [
    "round-robin",
    "least-connections",
    "random",
    "p2c",
    "peak-ewma",
    "ip-hash",
    "ip-port-hash",
    "consistent-hash",
    "maglev",
    "rendezvous",
    "auto",
    "first",
];

/// A listener `web` in front of a pool `app`, with two workers. Displayed as TOML.
///
/// Keys of inner tables are written with a dot: `timeouts.header = '1s'`.
///
/// ```
/// use evenkeel_testkit::Config;
/// let config = Config::http().target("127.0.0.1:80").pool("algorithm = 'first'").workers(1);
/// assert!(config.to_string().contains("targets = ['127.0.0.1:80']\nalgorithm = 'first'\n"));
/// ```
#[derive(Debug, Clone)]
pub struct Config {
    top_level: String,
    workers: usize,
    protocol: &'static str,
    bind: Vec<String>,
    has_default_pool: bool,
    listener: String,
    targets: Vec<String>,
    pool: String,
    append: String,
}

impl Config {
    /// For HTTP.
    pub fn http() -> Self {
        Self::with_protocol("http")
    }

    /// For TCP.
    pub fn tcp() -> Self {
        Self::with_protocol("tcp")
    }

    /// For UDP.
    pub fn udp() -> Self {
        Self::with_protocol("udp")
    }

    fn with_protocol(protocol: &'static str) -> Self {
        Self {
            top_level: String::new(),
            workers: 2,
            protocol,
            bind: vec![quoted("127.0.0.1:0")],
            has_default_pool: true,
            listener: String::new(),
            targets: Vec::new(),
            pool: String::new(),
            append: String::new(),
        }
    }

    /// Sets the number of data workers.
    #[must_use]
    pub fn workers(mut self, count: usize) -> Self {
        self.workers = count;
        self
    }

    /// Listens on these addresses, instead of a port of 127.0.0.1 that the kernel chooses.
    #[must_use]
    pub fn bind<T: Display>(mut self, addresses: impl IntoIterator<Item = T>) -> Self {
        self.bind = addresses.into_iter().map(quoted).collect();
        self
    }

    /// Removes the listener's default pool, so that only routes forward requests.
    #[must_use]
    pub fn without_default_pool(mut self) -> Self {
        self.has_default_pool = false;
        self
    }

    /// Adds a target: an address, or anything that displays as one, such as an origin.
    #[must_use]
    pub fn target(self, address: impl Display) -> Self {
        self.targets([address])
    }

    /// Adds targets.
    #[must_use]
    pub fn targets<T: Display>(mut self, addresses: impl IntoIterator<Item = T>) -> Self {
        self.targets.extend(addresses.into_iter().map(quoted));
        self
    }

    /// Adds a target with further keys, such as `weight = 3`.
    #[must_use]
    pub fn target_with(mut self, address: impl Display, keys: impl Display) -> Self {
        self.targets.push(format!("{{ address = {}, {keys} }}", quoted(address)));
        self
    }

    /// Adds a top-level line, such as `grace = '1s'`.
    #[must_use]
    pub fn top_level(mut self, line: impl Display) -> Self {
        self.top_level += &format!("{line}\n");
        self
    }

    /// Adds a line to the listener.
    #[must_use]
    pub fn listener(mut self, line: impl Display) -> Self {
        self.listener += &format!("{line}\n");
        self
    }

    /// Adds a line to the pool.
    #[must_use]
    pub fn pool(mut self, line: impl Display) -> Self {
        self.pool += &format!("{line}\n");
        self
    }

    /// Adds a route: conditions such as `path = '/a/**'`, and an action such as `pool = 'api'`.
    #[must_use]
    pub fn route(self, when: impl Display, action: impl Display) -> Self {
        self.append(format!("[[listener.web.route]]\nwhen = {{ {when} }}\n{action}"))
    }

    /// Writes the access log to `{dir}/access.log`; see `Evenkeel::access_log`.
    #[must_use]
    pub fn access_log(self) -> Self {
        self.append("[access_log]\npath = '{dir}/access.log'")
    }

    /// Adds a listener on its own port, in front of this pool, with these lines.
    #[must_use]
    pub fn add_listener(self, name: impl Display, protocol: &str, pool: &str, lines: &str) -> Self {
        self.append(listener(
            name,
            protocol,
            &[quoted("127.0.0.1:0")],
            &format!("pool = '{pool}'\n{lines}"),
        ))
    }

    /// Adds a pool with these lines.
    #[must_use]
    pub fn add_pool<T: Display>(
        self,
        name: impl Display,
        targets: impl IntoIterator<Item = T>,
        lines: &str,
    ) -> Self {
        let targets: Vec<String> = targets.into_iter().map(quoted).collect();
        self.append(pool(name, &targets, lines))
    }

    /// Adds whole tables.
    #[must_use]
    pub fn append(mut self, tables: impl Display) -> Self {
        self.append += &format!("{tables}\n");
        self
    }
}

impl Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            top_level,
            workers,
            protocol,
            bind,
            has_default_pool,
            listener: lines,
            targets,
            pool: keys,
            append,
        } = self;
        writeln!(f, "{top_level}[workers]\ncount = {workers}")?;
        let lines =
            if *has_default_pool { format!("pool = 'app'\n{lines}") } else { lines.clone() };
        writeln!(f, "{}", listener("web", protocol, bind, &lines))?;
        writeln!(f, "{}", pool("app", targets, keys))?;
        f.write_str(append)
    }
}

fn listener(name: impl Display, protocol: &str, bind: &[String], lines: &str) -> String {
    format!("[listener.{name}]\nbind = [{}]\nprotocol = '{protocol}'\n{lines}", bind.join(", "))
}

fn pool(name: impl Display, targets: &[String], lines: &str) -> String {
    format!("[pool.{name}]\ntargets = [{}]\n{lines}", targets.join(", "))
}

/// A literal string in TOML, without escapes.
fn quoted(text: impl Display) -> String {
    format!("'{text}'")
}
