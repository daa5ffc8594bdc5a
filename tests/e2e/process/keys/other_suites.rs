//! Keys that need more than the plain binary, and the suites that cover them.

/// A test with a table of keys.
pub(super) struct KeySuite {
    file: &'static str,
    source: &'static str,
}

/// These keys need several clients, ports or servers.
const BALANCING_KEYS: [&str; 7] = [
    "listener.NAME.queue_timeout",
    ".max_connections_per_client",
    "pool.NAME.max_connection_age",
    ".keep_port",
    ".consecutive_5xx",
    ".drain_status",
    ".agent_check",
];

macro_rules! suite {
    ($file:literal) => {
        KeySuite { file: $file, source: include_str!(concat!("../../", $file)) }
    };
}

impl KeySuite {
    /// The test that has what this key needs; `None` if it needs nothing special.
    pub(super) fn of(key: &str) -> Option<Self> {
        if key.starts_with("snippet.") {
            Some(suite!("http/short_forms.rs"))
        } else if BALANCING_KEYS.iter().any(|part| key.contains(part)) {
            Some(suite!("targets/balancing/keys.rs"))
        } else if key.starts_with("listener.NAME.dsr.") {
            // An interface of its own.
            Some(suite!("real/dsr/keys.rs"))
        } else if key.ends_with(".route.files.serve_php_source") {
            // Another route that runs PHP.
            Some(suite!("http/files/secrets.rs"))
        } else if key.starts_with("cluster.") {
            // A process that was started as a node.
            Some(suite!("agents/cluster/keys.rs"))
        } else if key.contains(".ban.") || key.ends_with(".rate_limit.shared") {
            // Several clients and machines.
            Some(suite!("pair/bans_and_limits.rs"))
        } else if key.starts_with("site.")
            || key.ends_with(".route.site")
            || key.ends_with(".skip_guards")
        {
            // A site.
            Some(suite!("http/guards/sites.rs"))
        } else if key.ends_with(".route.issuer") {
            // Automatic certificates.
            Some(suite!("acme/local.rs"))
        } else if ["url", "interval", "token", "trial"]
            .iter()
            .any(|name| key.starts_with(&format!("fleet.{name}")))
        {
            // A process that was started as a node of a fleet.
            Some(suite!("fleet/url.rs"))
        } else if ["fleet.secret", "fleet.bind", "fleet.advertise"]
            .iter()
            .any(|name| key.starts_with(name))
        {
            // etcd and several nodes.
            Some(suite!("fleet/peers.rs"))
        } else if key.starts_with("fleet.") {
            // etcd.
            Some(suite!("fleet/changes.rs"))
        } else if key.starts_with("login.") || key.contains(".route.login") {
            // A provider.
            Some(suite!("http/login/keys.rs"))
        } else if [".snippets", ".query_string", ".files.search"]
            .iter()
            .any(|end| key.ends_with(end))
        {
            // Several files, or several requests.
            Some(suite!("http/short_forms.rs"))
        } else if key.starts_with("list.") {
            // Files and servers with addresses.
            Some(suite!("http/guards/address_lists.rs"))
        } else if key.starts_with("geo.") {
            // A database.
            Some(suite!("http/guards/countries.rs"))
        } else if key.ends_with(".ban_on") {
            // Several clients.
            Some(suite!("http/guards/offenders.rs"))
        } else if key.ends_with(".files.scripts") {
            // php-fpm.
            Some(suite!("real/php/keys.rs"))
        } else if key.starts_with("script.") || key.ends_with(".scripts") {
            // Files with code.
            Some(suite!("http/scripts/keys.rs"))
        } else if key.ends_with(".serve_guarded") {
            // A site with a rewrite that leads to a guarded path.
            Some(suite!("../../crates/evenkeel/tests/library/policies/mod.rs"))
        } else if key.starts_with("buffers.")
            || ["php", "fastcgi", "buffer", "accel_redirect", "internal"]
                .iter()
                .any(|name| key.contains(&format!(".route.{name}")))
        {
            // php-fpm.
            Some(suite!("real/php/keys.rs"))
        } else if key.starts_with("cache.") || key.contains(".route.cache") {
            // A target that says how its responses may be stored.
            Some(suite!("cache/keys.rs"))
        } else if key.starts_with("docker.") {
            // A daemon.
            Some(suite!("targets/discovery/docker/labels.rs"))
        } else if key.starts_with("kubernetes.") || key.ends_with(".discover.kubernetes") {
            // The other program, and a control plane.
            Some(suite!("../../crates/kubernetes/tests/cluster/keys.rs"))
        } else if key.ends_with(".filters") || key.ends_with(".discover.custom") {
            // An embedding application with extensions.
            Some(suite!("../../crates/evenkeel/tests/library/keys.rs"))
        } else {
            None
        }
    }

    /// An error message, unless the suite's table has a line for the key.
    pub(super) fn check_coverage(&self, key: &str) -> Option<String> {
        // A snippet has the keys of a route.
        let key = if key.starts_with("snippet.") { "snippet" } else { key };
        let is_there = self.source.contains(&format!("\"{key}\""));
        (!is_there).then(|| format!("{key}: nobody says in {} what a reload does to it", self.file))
    }
}
