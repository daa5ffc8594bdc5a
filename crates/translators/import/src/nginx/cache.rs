//! `proxy_cache` and `fastcgi_cache`. If a rule that keeps responses apart cannot be translated, the
//! route gets no cache.

use super::scope::Scope;
use super::syntax::variable;
use super::variables::{CacheTests, Variables};
use crate::statement::{Line, Status, flattened};
use crate::table::Table;
use crate::values::{duration, list, milliseconds, number, size};

/// What our key always has.
const KEY_VARIABLES: &str = "scheme host http_host proxy_host server_name server_port request request_method \
    request_uri uri is_args args query_string slice_range";
const DEFAULT_STATUSES: [u64; 3] = [200, 301, 302];
/// The further statuses that `any` is taken to mean.
const OTHER_STATUSES: [u64; 8] = [203, 204, 300, 303, 307, 308, 404, 410];
/// The default of `inactive`, after which nginx deletes an unused response.
const DEFAULT_INACTIVE_MS: u64 = 600_000;
const MAX_LIFETIME_MS: u64 = 365 * 24 * 3_600_000;
/// The largest body that a cache with the default `cache.memory` holds in memory.
const MAX_BODY_MIB: u64 = 32;
/// The packages provide this folder. Those of nginx belong to its user.
const FOLDER: &str = "/var/cache/evenkeel";
/// The size for a zone without `max_size`, which nginx does not limit.
const UNLIMITED_ZONE_MIB: u64 = 10 << 10;
const MIN_FOLDER_MIB: u64 = 4;

/// The directives of the module that `pass` belongs to.
struct Directives<'s, 'l> {
    scope: &'s Scope<'l>,
    module: &'s str,
}

/// It must follow the translation of the request's headers.
pub(super) fn translate(
    pass: &Line,
    scope: &Scope<'_>,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) {
    let directives = Directives { scope, module: pass.word(0).trim_end_matches("pass") };
    let Some(line) = directives.all("cache").pop() else { return };

    let is_unbuffered = directives.all("buffering").pop().is_some_and(|line| line.is("* off"));
    if line.is("* off") || is_unbuffered {
        return route.cite(line);
    }

    let mut cache = Table::default();
    variables.cache_tests = Some(CacheTests::default());
    let applies = directives.applies(line, variables, &mut cache);
    let tests = variables.cache_tests.take().unwrap_or_default();

    match applies {
        Ok(true) => {}
        Ok(false) => return,
        Err(unknown) => {
            unknown.note(Status::Required, "routes cannot tell requests apart like this");
            let names = ["cache_valid", "cache_use_stale", "cache_bypass", "no_cache"];
            let others = names.into_iter().flat_map(|name| directives.all(name));
            for line in others.chain([line]) {
                line.note(Status::Missing, "a rule of this cache is not translated, so it is left out; see docs/guides/cache.md");
            }
            return;
        }
    }

    for methods in directives.all("cache_methods") {
        if methods.words().contains(&"POST") {
            methods.note(Status::Required, "only responses to GET and HEAD are stored");
        }
    }

    directives.lifetime(&mut cache);
    directives.stale_use(line.word(1), &mut cache);
    directives.overrides(line, tests.has_cookie, &mut cache);
    if tests.of_query > 0 {
        cache.set(key!("cache.bypass_query"), list(["*"]), line);
    }

    directives.sizes(line, &mut cache);
    if directives.has_login() {
        line.note(
            Status::Required,
            "with credentials, only public responses are stored; see `cache.store_despite`",
        );
    } else {
        line.note(Status::Changed, "as in nginx, users with different credentials share responses; see `cache.store_despite`");
    }
    route.set_cache(&cache, line);
}

/// The zones that are in use become one folder, with the sum of their sizes.
pub(super) fn translate_zones(lines: &[Line], top: &mut Table) {
    let lines = flattened(lines);
    let mut total_mib = 0_u64;

    for path in lines.iter().filter(|line| line.is("proxy_cache_path, fastcgi_cache_path")) {
        let directive = path.word(0).trim_end_matches("_path");
        if !lines.iter().any(|line| line.is(directive) && has_zone(path, line.word(1))) {
            continue;
        }

        let limit = path.words().into_iter().find_map(|word| size(word.strip_prefix("max_size=")?));
        if limit.is_none() {
            let why = "the folder needs a limit, so this zone adds 10 GiB to `cache.disk.size`";
            path.note(Status::Changed, why);
        }

        let mib = limit.map_or(UNLIMITED_ZONE_MIB, |bytes| bytes.div_ceil(1 << 20));
        total_mib = total_mib.saturating_add(mib);
        top.set(key!("cache.disk.folder"), FOLDER, path);
        top.set(key!("cache.disk.size"), format!("{}MiB", total_mib.max(MIN_FOLDER_MIB)), path);
        path.note(Status::Changed, "all zones share one folder, which starts empty");
    }
}

fn has_zone(path: &Line, zone: &str) -> bool {
    path.words().iter().any(|word| word.starts_with(&format!("keys_zone={zone}:")))
}

impl<'l> Directives<'_, 'l> {
    fn all(&self, name: &str) -> Vec<&'l Line> {
        self.scope.all(&format!("{}{name}", self.module))
    }

    fn has_login(&self) -> bool {
        self.scope.on("auth_basic").or(self.scope.on("auth_request")).is_some()
    }

    /// Whether these requests use the cache. The error is a line for which that is not known.
    fn applies(
        &self,
        line: &'l Line,
        variables: &mut Variables<'_, '_>,
        cache: &mut Table,
    ) -> Result<bool, &'l Line> {
        if line.word(1).contains('$') {
            return Err(line);
        }

        for key in self.all("cache_key") {
            let is_covered = |part| {
                variable(part)
                    .is_some_and(|(name, _)| KEY_VARIABLES.split(' ').any(|known| known == name))
            };
            if !key.word(1).split('$').skip(1).all(is_covered) {
                return Err(key);
            }
            let has_query = key.word(1).split('$').skip(1).filter_map(variable).any(|(name, _)| {
                matches!(name, "request" | "request_uri" | "args" | "query_string")
            });
            if !has_query {
                key.note(
                    Status::Required,
                    "each query gets its own stored response; see `cache.ignore_query`",
                );
            }
            key.note(
                Status::Changed,
                "the key always has the scheme, the host, the path and the query",
            );
        }

        let mut cookies = Vec::new();
        for rule in self.all("cache_bypass").into_iter().chain(self.all("no_cache")) {
            cache.cite(rule);
            for word in rule.rest(1) {
                match word.strip_prefix('$').and_then(variable) {
                    Some(("http_upgrade", "")) => {}
                    Some((name, "")) if let Some(cookie) = name.strip_prefix("cookie_") => {
                        cookies.retain(|known| *known != cookie);
                        cookies.push(cookie);
                        cache.set(key!("cache.session_cookies"), list(&cookies), rule);
                    }
                    _ if variables.is_true(word, rule).ok_or(rule)? => return Ok(false),
                    _ => {}
                }
            }
        }
        Ok(true)
    }

    /// A route has one `ttl`: that of status 200. Statuses with a shorter one are not stored.
    fn lifetime(&self, cache: &mut Table) {
        let rules: Vec<_> = self.all("cache_valid").into_iter().filter_map(ValidRule::of).collect();
        let time_of = |status: u64| {
            rules.iter().find(|rule| rule.statuses.contains(&status)).map(|rule| rule.ms)
        };
        let Some(ttl) = time_of(200).or(rules.first().map(|rule| rule.ms)) else { return };

        let mut statuses: Vec<u64> = rules.iter().flat_map(|rule| rule.statuses.clone()).collect();
        statuses.retain(|status| time_of(*status) >= Some(ttl));
        statuses.sort_unstable();
        statuses.dedup();

        for ValidRule { line, ms, statuses: own } in &rules {
            if *ms != ttl || ttl < 1000 || statuses.is_empty() {
                // Beside a longer lifetime, `any` is meant for errors.
                let own = if line.words().contains(&"any") { &DEFAULT_STATUSES[..] } else { own };
                let mut successes = own.iter().filter(|status| **status < 400);
                let is_lost =
                    *ms > 0 && successes.any(|status| ttl < 1000 || !statuses.contains(status));
                line.note(
                    if is_lost { Status::Required } else { Status::Changed },
                    "a route has only one `ttl`, so these responses are stored for less time or \
                     not at all",
                );
                continue;
            }

            cache.set(key!("cache.ttl"), duration(ttl), line);
            cache.set(key!("cache.ttl_statuses"), statuses.clone(), line);
        }
    }

    /// nginx stores bodies of any size on disk.
    fn sizes(&self, line: &Line, cache: &mut Table) {
        cache.set(key!("cache.max_bytes"), format!("{MAX_BODY_MIB}MiB"), line);

        let which = match self.zone(line.word(1)) {
            Some(_) => {
                cache.set(key!("cache.disk"), true, line);
                "bodies without a length"
            }
            None => "bodies",
        };
        line.note(Status::Changed, &format!("{which} above {MAX_BODY_MIB} MiB are not stored"));

        if let Some(slice) = self.scope.last("slice").filter(|slice| !slice.is("* 0"))
            && !cache.has(key!("cache.disk"))
        {
            slice.note(
                Status::Required,
                "without a folder, large files are stored whole or not at all; set `cache.disk`",
            );
        }
    }

    /// The line that declares a zone.
    fn zone(&self, name: &str) -> Option<&'l Line> {
        self.all("cache_path").into_iter().find(|path| has_zone(path, name))
    }

    fn stale_use(&self, zone: &str, cache: &mut Table) {
        let options = self.zone(zone).map(|line| line.words()).unwrap_or_default();
        let inactive =
            options.iter().find_map(|word| milliseconds(word.strip_prefix("inactive=")?, 1000));
        let time = duration(inactive.unwrap_or(DEFAULT_INACTIVE_MS).clamp(1000, MAX_LIFETIME_MS));

        for line in self.all("cache_use_stale") {
            cache.cite(line);
            for word in line.rest(1).into_iter().filter(|word| *word != "off") {
                let key = if word == "updating" {
                    key!("cache.stale_while_revalidate")
                } else {
                    key!("cache.stale_if_error")
                };
                cache.set(key, time.clone(), line);
                line.note(
                    Status::Changed,
                    "stale responses are used for the time of `inactive`, and errors are all failures and 500, 502, 503 and 504",
                );
            }
        }
    }

    /// `has_cookie_rule`: the requests with a session have their own route, so other cookies do not matter.
    fn overrides(&self, line: &Line, has_cookie_rule: bool, cache: &mut Table) {
        let lines = self.all("ignore_headers");
        let names: Vec<_> =
            lines.iter().flat_map(|line| line.rest(1)).map(str::to_ascii_lowercase).collect();
        let is_ignored = |name: &str| names.iter().any(|own| own == name);

        let mut overrides = Vec::new();
        // nginx ignores `Authorization`. A rule that tests it has made a route without a cache.
        if !self.has_login() {
            overrides.push("credentials");
        }
        if is_ignored("cache-control") && is_ignored("expires") {
            overrides.push("cache-control");
        } else if is_ignored("cache-control") || is_ignored("expires") {
            lines.last().unwrap_or(&line).note(
                Status::Required,
                "`cache.store_despite` can ignore `Cache-Control` and `Expires` only together",
            );
        }
        if is_ignored("vary") {
            lines.last().unwrap_or(&line).note(Status::Required, "the cache always obeys `Vary`");
        }
        if is_ignored("set-cookie") {
            overrides.push("set-cookie");
        }
        // nginx applies its lifetimes whatever cookies a request has.
        let ignores_cookies =
            cache.has(key!("cache.ttl")) && !cache.has(key!("cache.session_cookies"));
        if has_cookie_rule || ignores_cookies {
            overrides.push("cookie");
        }
        if !overrides.is_empty() {
            cache.set(key!("cache.store_despite"), list(overrides), lines.last().unwrap_or(&line));
        }
    }
}

/// One `proxy_cache_valid`.
struct ValidRule<'l> {
    line: &'l Line,
    statuses: Vec<u64>,
    ms: u64,
}

impl<'l> ValidRule<'l> {
    fn of(line: &'l Line) -> Option<Self> {
        let mut words = line.rest(1);
        let Some(ms) = words.pop().and_then(|time| milliseconds(time, 1000)) else {
            line.note(Status::Required, "this time cannot be read; set `cache.ttl`");
            return None;
        };

        let statuses = if words.is_empty() {
            DEFAULT_STATUSES.into()
        } else if words.contains(&"any") {
            line.note(Status::Changed, "of all errors, only 404 and 410 count as `any`");
            [&DEFAULT_STATUSES[..], &OTHER_STATUSES].concat()
        } else {
            words
                .into_iter()
                .filter_map(number)
                .filter(|status| (200..600).contains(status))
                .collect()
        };
        Some(Self { line, statuses, ms: ms.min(MAX_LIFETIME_MS) })
    }
}
