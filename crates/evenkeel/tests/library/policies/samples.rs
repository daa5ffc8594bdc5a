//! A sample value for every policy of the model.

use evenkeel_config::{Role, all_sections, policy_roles};

/// One policy with its values, each as lines of TOML.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) key: &'static str,
    pub(super) role: Role,
    /// As a guard, it rejects a client on this machine that has no credentials.
    pub(super) value: &'static str,
    /// For a table: a key that `value` lacks, and that makes no guard weaker.
    pub(super) other_key: &'static str,
}

/// The key, `value` and `other_key`.
const SAMPLES: &[[&str; 3]] = &[
    ["allow", "allow = '192.0.2.0/24'", ""],
    ["deny", "deny = '127.0.0.0/8'", ""],
    [
        "basic_auth",
        "basic_auth.hashes.anna = '{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='",
        "basic_auth.realm = 'staff'",
    ],
    ["jwt", "jwt.secret.file = 'secret'", "jwt.require.scope = 'read'"],
    ["login", "login.provider = 'staff'\nlogin.require.groups = 'a'", "login.emails = '*@a.test'"],
    ["forward_auth", "forward_auth.pool = 'refusing'", "forward_auth.timeout = '9s'"],
    ["firewall", "firewall.name = 'refusing'", "firewall.large_bodies = 'refuse'"],
    ["external", "external.pool = 'refusing'", "external.timeout = '9s'"],
    ["scripts", "scripts = 'refusing'", ""],
    ["filters", "filters = 'refusing'", ""],
    ["internal", "internal = true", ""],
    ["maintenance", "maintenance = true", ""],
    ["rate_limit", "rate_limit.rate = '1000/s'", "rate_limit.burst = 500"],
    ["max_requests", "max_requests = 100", ""],
    ["max_body_bytes", "max_body_bytes = 100", ""],
    ["bandwidth", "bandwidth.download = '100Mbit'", "bandwidth.upload = '10Mbit'"],
    ["ban_on", "ban_on = 418", ""],
    ["challenge", "challenge.when = 'always'", "challenge.except = '192.0.2.0/24'"],
    ["cache", "cache.session_cookies = 'user'", "cache.ttl = '1m'"],
    ["subset", "subset.shard = 'a'", ""],
    ["php", "", ""],
    ["files", "files.extensions = 'html'", "files.listing = true"],
    ["fastcgi", "fastcgi.params.A = 'a'", "fastcgi.params.B = 'b'"],
    ["accel_redirect", "accel_redirect = true", ""],
    ["next_route", "next_route.404 = 'next'", ""],
    ["rewrite", "rewrite.add_prefix = '/app'", "rewrite.host = 'app.internal'"],
    [
        "rewrite_response",
        "rewrite.add_prefix = '/app'\nrewrite_response.cookies = false",
        "rewrite_response.location = false",
    ],
    ["serve_guarded", "serve_guarded = true", ""],
    ["mirror", "mirror.pool = 'refusing'", "mirror.percent = 5"],
    ["headers", "headers.request.set.x-a = 'a'", "headers.request.set.x-b = 'b'"],
    ["cors", "cors.origins = 'https://a.test'", "cors.max_age = '5s'"],
    ["security_headers", "security_headers = true", ""],
    ["compress", "compress.level = 'fastest'", "compress.min_bytes = 5"],
    ["errors", "errors.pages.404 = 'public/open'", "errors.pages.5xx = 'public/open'"],
    ["buffer", "buffer.request = false", "buffer.max_bytes = 5000"],
    ["timeouts", "timeouts.response = '9s'", "timeouts.total = '19s'"],
];

/// Panics if a policy has no sample. `php` has an empty one, since the sites that use these run PHP.
pub(super) fn samples() -> Vec<Sample> {
    let route = all_sections()
        .iter()
        .find(|section| section.path == "listener.NAME.route")
        .copied()
        .unwrap();
    let mut samples = Vec::new();

    for (key, role) in policy_roles() {
        let found = SAMPLES.iter().find(|[name, ..]| *name == key);
        let &[_, value, other_key] = found.unwrap_or_else(|| panic!("add a sample of `{key}`"));

        let is_table = route.all_keys().any(|own| own.name == key && own.kind.section().is_some());
        assert_eq!(is_table, !other_key.is_empty(), "each table, such as `{key}`, needs two keys");
        samples.push(Sample { key, role, value, other_key });
    }

    assert_eq!(samples.len(), SAMPLES.len());
    samples
}

pub(super) fn samples_of(roles: &[Role]) -> Vec<Sample> {
    samples().into_iter().filter(|sample| roles.contains(&sample.role)).collect()
}

/// Whether a status rejects a request to a route with these keys. Only maintenance does so with a 5xx.
pub(super) fn is_rejection(keys: &str, status: u16) -> bool {
    (400..500).contains(&status) || (status == 503 && keys == "maintenance = true")
}
