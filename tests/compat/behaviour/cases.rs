//! The configurations: seeded combinations of keys, and the manual's examples.

use evenkeel_types::SplitMix64;

const RECORDED_SEED: u64 = 1;

const LISTENERS: [&str; 3] =
    ["", "jwt = { public_key = '{files}/key.pem', audience = 'shop' }", "scripts = 'tag'"];

const SITES: [&str; 5] = [
    "targets = ['{a}']",
    "targets = ['{a}']\nrewrite.add_prefix = '/app'",
    "targets = ['{a}']\nrewrite.strip_prefix = '/v1'",
    "files.root = '{files}/www'",
    "files.root = '{files}/www'\nphp = '{php}'",
];

/// The conditions of the route that gets the keys, and where it leads.
const ROUTES: [&str; 12] = [
    "when.path = '/admin/**'",
    "when.path = '/app/admin/**'",
    "when.path = '/app/**'",
    "when.path = '/**'",
    "when.path = ['/admin/**', '/api/**']",
    "when.path = '~.*/admin/.*'",
    "when.query.page = 'admin'",
    "when.path = '/admin/**'\npool = 'other'",
    "when.path = '/admin/**'\nrewrite.strip_prefix = '/admin'",
    "when.path = '/admin/**'\nrewrite = { strip_prefix = '/admin', add_prefix = '/posts' }",
    "when.path = ['/admin/**', '/api/**']\nrewrite.add_prefix = '/app'",
    "when.path = '/admin/**'\nrewrite.regex = { match = '^/admin', to = '/posts' }",
];

/// Every site also has these routes, through which a request may get past the other one.
const OPEN_ROUTES: [&str; 2] = [
    "when.path = '/api/public/**'\nrewrite.strip_prefix = '/api/public'",
    "when.path = '/p/**'\nrewrite = { strip_prefix = '/p', query.set.page = 'admin' }",
];

const URLS: [&str; 10] = [
    "/admin/x",
    "/x",
    "/admin/",
    "/app/admin/x",
    "/posts/x",
    "/api/public/admin/x",
    "/api/public/app/admin/x",
    "/admin%2Fx",
    "/index.php/admin/x",
    "/p/x",
];

const GUARDS: [&str; 10] = [
    "allow = '127.0.0.2'",
    "deny = '127.0.0.1'",
    "basic_auth.users = '{files}/users'",
    "jwt = { public_key = '{files}/key.pem', audience = 'shop' }",
    "forward_auth.pool = 'auth'",
    "scripts = 'tag'",
    "scripts = 'check'",
    "rate_limit = { rate = '5/h', key = 'header:x-account' }",
    "rate_limit.rate = '5/h'",
    "respond.status = 403",
];

const OTHER_KEYS: [&str; 27] = [
    "jwt = true",
    "jwt = false",
    "jwt.optional = true",
    "jwt.require.scope = 'admin'",
    "cache = true",
    "cache = false",
    "cache.ttl = '1h'",
    "cache.session_cookies = 'user'",
    "cache.store_despite = 'credentials'",
    "cors = true",
    "cors = false",
    "cors.origins = 'https://one.test'",
    "headers.request.set.x-preview = '1'",
    "headers.request.set.X-Preview = '2'",
    "headers.request.remove = ['x-account']",
    "headers.response.set.cache-control = 'max-age=60'",
    "files.listing = true",
    "files.fallback = '/x'",
    "scripts = 'account'",
    "skip_guards = 'allow'",
    "serve_guarded = true",
    "internal = true",
    "security_headers = true",
    "buffer = true",
    "affinity.by = 'header:x-account'",
    "affinity.by = 'cookie'",
    "retry.attempts = 1",
];

const POOL_TABLES: [&str; 2] = ["affinity", "retry"];

/// A configuration, and the requests that each client sends to it.
pub(super) struct Case {
    /// It has placeholders for the mocks, the folder of files, and `{host}`.
    pub(super) config: String,
    /// `None` for a generated site, which gets a new host, and so an empty cache and full budgets.
    pub(super) host: Option<String>,
    pub(super) urls: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Site,
    SiteSnippet,
    Route,
    RouteSnippet,
}

/// The lines of the tables of a generated site.
#[derive(Debug, Clone, Default)]
pub(super) struct Site {
    listener: &'static str,
    pub(super) own: Layers,
    /// The first has the generated keys.
    pub(super) routes: Vec<Layers>,
}

/// The lines of one table, and those of its snippets.
#[derive(Debug, Clone, Default)]
pub(super) struct Layers {
    pub(super) lines: Vec<String>,
    pub(super) snippets: Vec<String>,
}

pub(super) fn all() -> Vec<Case> {
    let examples = include_str!("examples.jsonl").lines().map(|line| {
        let mut example: serde_json::Value = serde_json::from_str(line).unwrap();
        Case {
            config: serde_json::from_value(example["config"].take()).unwrap(),
            host: serde_json::from_value(example["host"].take()).unwrap(),
            urls: serde_json::from_value(example["urls"].take()).unwrap(),
        }
    });
    sites().iter().map(Site::case).chain(examples).collect()
}

pub(super) fn sites() -> Vec<Site> {
    let random = &mut SplitMix64::new(RECORDED_SEED);
    let keys = [&GUARDS[..], &OTHER_KEYS].concat();
    let mut sites = Vec::new();

    for (at, first) in keys.iter().enumerate() {
        for second in &keys[at + 1..] {
            sites.extend(sites_with_pair([first, second], random));
        }
    }

    // What a guard protects depends on the paths of both its site and its route.
    for route in ROUTES {
        for site in SITES {
            for guard in [GUARDS[0], pick(random, &GUARDS[1..])] {
                sites.push(Site::new("", site, route).with(guard, Place::Route));
            }
        }
    }

    // A route with a rewrite is a second URL, whose further keys may make it serve something else.
    for route in ROUTES.iter().filter(|route| route.contains("add_prefix")) {
        for key in &keys {
            let listener = listener_for(&[key]);
            let site = Site::new(listener, sites_for(&[key])[0], route).with(key, Place::Route);
            sites.push(if GUARDS.contains(key) {
                site
            } else {
                site.with(GUARDS[0], Place::Route)
            });
        }
    }
    sites
}

fn sites_with_pair(keys: [&str; 2], random: &mut SplitMix64) -> Vec<Site> {
    let [first, second] = keys;
    let places = [Place::Site, Place::SiteSnippet, Place::Route, Place::RouteSnippet];
    let listener = listener_for(&keys);

    let anywhere = Site::new(listener, pick(random, sites_for(&keys)), pick(random, &ROUTES));
    let mut sites =
        vec![anywhere.with(first, pick(random, &places)).with(second, pick(random, &places))];

    // Two keys of one table are merged, so each is tried as the inner one.
    if table_of(first) == table_of(second) {
        for outer in [Place::Site, Place::RouteSnippet] {
            let plain = Site::new(listener, sites_for(&keys)[0], ROUTES[0]);
            sites.push(plain.clone().with(first, Place::Route).with(second, outer));
            sites.push(plain.with(second, Place::Route).with(first, outer));
        }
    }

    // Guards run in one chain with those of the listener.
    if keys.iter().all(|key| GUARDS.contains(key)) {
        for listener in &LISTENERS[1..] {
            sites.push(
                Site::new(listener, SITES[0], ROUTES[0])
                    .with(first, Place::Site)
                    .with(second, Place::Site),
            );
        }
    }
    sites
}

fn listener_for(keys: &[&str]) -> &'static str {
    let needs_tokens = keys.iter().any(|key| table_of(key) == "jwt" && !GUARDS.contains(key));
    LISTENERS[usize::from(needs_tokens)]
}

/// The sites in which these keys are valid.
fn sites_for(keys: &[&str]) -> &'static [&'static str] {
    let needs_files = keys.iter().any(|key| table_of(key) == "files");
    let needs_pool = keys.iter().any(|key| POOL_TABLES.contains(&table_of(key)));

    match (needs_files, needs_pool) {
        (true, true) => &SITES[4..],
        (true, false) => &SITES[3..4],
        (false, true) => &SITES[..3],
        (false, false) => &SITES,
    }
}

fn table_of(line: &str) -> &str {
    line.split(['.', ' ']).next().unwrap()
}

fn pick<T: Copy>(random: &mut SplitMix64, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

impl Site {
    fn new(listener: &'static str, site: &str, route: &str) -> Self {
        let routes = std::iter::once(route).chain(OPEN_ROUTES).map(Layers::new).collect();
        Self { listener, own: Layers::new(site), routes }
    }

    /// Adds a key at this place, or at the nearest one where it can be written.
    fn with(mut self, key: &str, place: Place) -> Self {
        let name = table_of(key);
        let is_in_site = match name {
            "respond" | "skip_guards" => false,
            _ => POOL_TABLES.contains(&name) || matches!(place, Place::Site | Place::SiteSnippet),
        };
        let layers = if is_in_site { &mut self.own } else { &mut self.routes[0] };

        let is_taken = layers.lines.iter().any(|line| table_of(line) == name);
        if is_taken || matches!(place, Place::SiteSnippet | Place::RouteSnippet) {
            layers.snippets.push(key.to_owned());
        } else {
            layers.lines.push(key.to_owned());
        }
        self
    }

    pub(super) fn case(&self) -> Case {
        let mut tables = vec![
            format!("[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n{}", self.listener),
            self.own.text("[site.'{host}']\nlistener = 'web'", "site"),
        ];
        for (at, route) in self.routes.iter().enumerate() {
            tables.push(route.text("[[site.'{host}'.route]]", &format!("route{at}")));
        }

        let used = tables.concat();
        for (name, mock) in [("auth", "{auth}"), ("other", "{b}")] {
            if used.contains(&format!("pool = '{name}'")) {
                tables.push(format!("[pool.{name}]\ntargets = ['{mock}']"));
            }
        }
        for name in ["tag", "check", "account"] {
            if used.contains(&format!("'{name}'")) {
                tables.push(format!(
                    "[script.{name}]\nfile = '{{files}}/{name}.lua'\ncpu_time = '1s'"
                ));
            }
        }

        Case { config: tables.join("\n") + "\n", host: None, urls: URLS.map(Into::into).into() }
    }
}

impl Layers {
    fn new(lines: &str) -> Self {
        Self { lines: lines.lines().map(Into::into).collect(), snippets: Vec::new() }
    }

    fn text(&self, header: &str, prefix: &str) -> String {
        let names: Vec<_> = (0..self.snippets.len()).map(|at| format!("{prefix}-{at}")).collect();
        let mut lines = [&[header.to_owned()], &self.lines[..]].concat();

        if !names.is_empty() {
            lines.push(format!("snippets = {names:?}"));
        }
        for (name, keys) in names.iter().zip(&self.snippets) {
            lines.push(format!("[snippet.{name}]\n{keys}"));
        }
        lines.join("\n")
    }
}
