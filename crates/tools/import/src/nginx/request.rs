//! Runs a request through a server, in the order of nginx's phases.

use super::directives::{RuleResult, Scope};
use super::files;
use super::locations::{self, parts};
use super::rewrite::{RewriteInterpreter, template};
use super::syntax::url;
use super::upstream;
use crate::conditions::Conditions;
use crate::draft::DraftConfig;
use crate::routes::RequestCase;
use crate::statement::{Line, LineStatus};
use crate::table::{HeaderChange, Table};
use crate::values::{list, number, replacement, size, text, verbatim};

/// nginx's limit without `client_max_body_size`.
pub(super) const DEFAULT_BODY_BYTES: u64 = 1 << 20;
const DEFAULT_READ_TIMEOUT_MS: u64 = 60_000;
/// Stands for "unlimited", which routes have no keyword for.
const UNLIMITED_BYTES: u64 = 1 << 53;

pub(super) struct PhaseInterpreter<'a, 'l> {
    scope: Scope<'l>,
    script: RewriteInterpreter<'a>,
}

impl<'a, 'l: 'a> PhaseInterpreter<'a, 'l> {
    /// `scope` ends with the server.
    pub(super) fn new(case: &'a mut RequestCase, scope: Scope<'l>, is_tls: bool) -> Self {
        let script = RewriteInterpreter {
            case,
            server: scope.innermost(),
            is_tls,
            has_real_ip: scope.real_ip().is_some(),
            groups: None,
        };
        Self { scope, script }
    }

    /// Runs all phases. Adds the resulting pool to the draft.
    pub(super) fn decide(mut self, draft: &mut DraftConfig) -> Table {
        let (Ok(mut route) | Err(mut route)) = self.forward(draft);
        if route.has("pool") {
            let default = (DEFAULT_READ_TIMEOUT_MS, self.scope.top().clone());
            route.set_response_timeout(self.scope.time_ms("proxy_read_timeout").or(Some(default)));
        }
        for line in self.scope.all("add_header") {
            match template(line.word(2), self.script.server, false) {
                Some(value) if line.word(1).eq_ignore_ascii_case("content-type") => {
                    route.header("response", line.word(1), HeaderChange::Set(value), line);
                }
                Some(value) => {
                    route.header("response", line.word(1), HeaderChange::Add(value), line);
                }
                None => line.note(LineStatus::Missing, "there is no such variable"),
            }
            if line.word(3) != "always" {
                let caches = line.word(1).eq_ignore_ascii_case("cache-control")
                    && line
                        .word(2)
                        .split_once("max-age=")
                        .is_some_and(|(_, age)| !age.starts_with('0'));
                match caches {
                    true => line.note(
                        LineStatus::Required,
                        "errors get this header too, and would be cached",
                    ),
                    false => line.note(LineStatus::Changed, "the header is added to errors, too"),
                }
            }
        }
        route
    }

    fn forward(&mut self, draft: &mut DraftConfig) -> RuleResult<Table> {
        self.scope.check_known()?;
        let server = self.scope.innermost();
        self.script.run(server)?;
        let (found, _) = locations::find(self.script.case, self.scope.innermost())?;
        found.iter().for_each(|location| self.scope.enter(location));
        let location = self.scope.innermost();
        if let Some(line) = self.scope.last("internal") {
            return Err(Table::response(404, line));
        }
        self.script.has_real_ip |= self.scope.real_ip().is_some();
        let limited = location.all("limit_except").pop().filter(|block| !self.is_exempt(block));
        limited.iter().for_each(|block| self.scope.enter(block));
        self.scope.check_known()?;
        let mut route = self.script.run(self.scope.innermost())?;
        self.access_control(&mut route)?;
        let own = limited
            .into_iter()
            .chain([location])
            .find_map(|block| block.all("proxy_pass, grpc_pass").pop());
        let pass = match (own, location.all("try_files").pop()) {
            (Some(_), Some(line)) => {
                return Err(Table::closed(line, "which requests are passed on depends on files"));
            }
            (Some(pass), None) => pass,
            (None, _) => self.serve_files(location, server, &mut route)?,
        };
        route.set("pool", draft.pool(upstream::pool(&self.scope, pass)?), pass);
        match (parts(location).1, url(pass.word(1)).2) {
            (from, to) if to.is_empty() || from == to || route.has("rewrite") => {}
            (from, to) if from.ends_with('/') && to.ends_with('/') => {
                for (key, prefix) in [("rewrite.strip_prefix", from), ("rewrite.add_prefix", to)]
                    .into_iter()
                    .filter(|(_, prefix)| *prefix != "/")
                {
                    route.set(key, text(prefix.trim_end_matches('/')), pass);
                }
            }
            (from, to) => route.set(
                "rewrite.regex",
                replacement(&format!("^{}", regex_syntax::escape(from)), &verbatim(to)),
                pass,
            ),
        }
        if pass.is("proxy_pass") {
            self.headers(pass, &mut route);
        }
        self.compress(&mut route);
        Ok(route)
    }

    /// Returns the `proxy_pass` for requests without a file, or else the complete route.
    fn serve_files(
        &mut self,
        block: &'l Line,
        server: &'l Line,
        route: &mut Table,
    ) -> RuleResult<&'l Line> {
        if let Some(named) = files::serve(&self.scope, block, server, route)?
            && let Some(pass) = named.last("proxy_pass")
        {
            route.cite(named.innermost());
            self.scope = named;
            return Ok(pass);
        }
        if route.has("files") {
            self.compress(route);
        } else {
            block.note(
                LineStatus::Missing,
                "requests that end here have neither a folder nor a target; they get 404",
            );
            route.unset("rewrite");
            route.extend(&Table::response(404, block));
        }
        Err(std::mem::take(route))
    }

    /// Whether the request has one of the methods of a `limit_except`.
    fn is_exempt(&mut self, block: &Line) -> bool {
        let mut methods = block.rest(1);
        if methods.iter().any(|method| method.eq_ignore_ascii_case("GET")) {
            methods.push("HEAD");
        }
        self.script.case.holds(&Conditions::methods(&methods), block)
    }

    fn access_control(&self, route: &mut Table) -> RuleResult {
        let scope = &self.scope;
        if let Some(line) = scope.on("auth_request") {
            return Err(Table::closed(
                line,
                "`forward_auth` does this, but with other headers; see docs/guides/external-services.md",
            ));
        }
        let access = scope.access()?;
        if let Some(line) = scope.last("deny").filter(|_| access.admitted().is_empty()) {
            return Err(Table::response(403, line));
        }
        access.write(route);
        if let Some((realm, users)) = scope.on("auth_basic").zip(scope.last("auth_basic_user_file"))
        {
            route.set("basic_auth.realm", text(realm.word(1)), realm);
            route.set("basic_auth.users", text(users.word(1)), users);
        }
        if let Some(line) = scope.real_ip() {
            line.note(
                LineStatus::Missing,
                "clients have the address of the proxy in front; see `http.trust_forwarded`",
            );
        }
        if let Some(line) = scope.last("client_max_body_size") {
            let bytes =
                size(line.word(1)).ok_or_else(|| Table::closed(line, "this is not a size"))?;
            route.set("max_body_bytes", if bytes == 0 { UNLIMITED_BYTES } else { bytes }, line);
        }
        for line in scope.all("limit_req") {
            match self.rate_limit(line, route) {
                Some(()) => line.note(
                    LineStatus::Changed,
                    "each route counts separately, nothing is delayed, and rejected requests get 429",
                ),
                None => line.note(
                    LineStatus::Missing,
                    "a route has one rate limit, by address, header or cookie",
                ),
            }
        }
        Ok(())
    }

    fn rate_limit(&self, line: &Line, route: &mut Table) -> Option<()> {
        fn option<'w>(line: &'w Line, name: &str) -> Option<&'w str> {
            line.words().into_iter().find_map(|word| word.strip_prefix(name)?.split(':').next())
        }
        let zones = self.scope.top().all("limit_req_zone");
        let zone = zones
            .into_iter()
            .find(|zone| option(zone, "zone=") == option(line, "zone="))
            .filter(|_| !route.has("rate_limit"))?;
        let key = match zone.word(1) {
            "$binary_remote_addr" | "$remote_addr" => "client-ip".to_owned(),
            key if key.matches('$').count() != 1 => return None,
            key if let Some(name) = key.strip_prefix("$cookie_") => format!("cookie:{name}"),
            key => format!("header:{}", key.strip_prefix("$http_")?.replace('_', "-")),
        };
        let rate = option(zone, "rate=")?.replace("r/", "/");
        let burst = option(line, "burst=").map_or(Some(0), number)?;
        route.set("rate_limit.key", text(key), zone);
        route.set("rate_limit.rate", text(rate), zone);
        // nginx counts the requests beyond the first.
        route.set("rate_limit.burst", burst + 1, line);
        Some(())
    }

    fn headers(&self, pass: &Line, route: &mut Table) {
        let host = url(pass.word(1)).1;
        route.set(
            "rewrite.host",
            text(if host.starts_with("unix:") { "localhost" } else { host }),
            pass,
        );
        for line in self.scope.all("proxy_set_header") {
            let name = line.word(1).to_ascii_lowercase();
            match (&*name, line.word(2)) {
                ("host", "$proxy_host") => route.cite(line),
                ("host", "$http_host") => {
                    route.unset("rewrite.host");
                    route.cite(line);
                }
                ("connection" | "upgrade", _)
                | ("x-forwarded-proto", "$scheme")
                | ("x-forwarded-for", "$remote_addr") => {
                    line.note(LineStatus::Unneeded, "Evenkeel does this automatically");
                }
                ("x-forwarded-for", "$proxy_add_x_forwarded_for") => {
                    line.note(
                        LineStatus::Changed,
                        "the client's value of this header is replaced; see `http.trust_forwarded`",
                    );
                }
                (_, "") => route.header("request", &name, HeaderChange::Remove, line),
                (_, value) => match template(value, self.script.server, false) {
                    Some(value) => route.header("request", &name, HeaderChange::Set(value), line),
                    None => route.withhold(&name, line),
                },
            }
        }
        self.redirects(pass, route);
        for line in self.scope.all("proxy_hide_header") {
            route.header("response", line.word(1), HeaderChange::Remove, line);
        }
    }

    /// By default, nginx maps the redirects that name the destination of `proxy_pass`.
    fn redirects(&self, pass: &Line, route: &mut Table) {
        let map = |route: &mut Table, line: &Line| {
            // With another path, we would also map relative redirects, which nginx does not.
            if ["rewrite.strip_prefix", "rewrite.add_prefix", "rewrite.regex"]
                .iter()
                .any(|key| route.has(key))
            {
                line.note(
                    LineStatus::Changed,
                    "redirects of targets are not mapped back; see `rewrite_response`",
                );
            } else {
                route.set("rewrite_response", "{ cookies = false }", line);
            }
        };
        let lines = self.scope.all("proxy_redirect");
        let is_default = lines.is_empty() || lines.iter().any(|line| line.is("* default"));
        if is_default && route.value("rewrite.host") == Some(&text(url(pass.word(1)).1)) {
            map(route, pass);
        }
        for line in lines.into_iter().filter(|line| !line.is("* off, * default")) {
            let keeps_scheme = line.is("* http:// $scheme://");
            if self.script.is_tls
                && (keeps_scheme || line.is("* http:// https://"))
                && route.has("rewrite.host")
            {
                map(route, line);
            } else if self.script.is_tls || !keeps_scheme {
                line.note(
                    LineStatus::Required,
                    "only redirects to the target's own host can be mapped; see `rewrite_response`",
                );
            }
        }
    }

    fn compress(&self, route: &mut Table) {
        let Some(gzip) = self.scope.on("gzip") else { return };
        route.set("compress.algorithms", list(["gzip"]), gzip);
        let lines = self.scope.all("gzip_types");
        let types: Vec<_> = lines
            .iter()
            .flat_map(|line| line.rest(1))
            .filter(|name| *name != "text/html")
            .chain(["text/html"])
            .collect();
        match lines.last() {
            Some(line) if types.contains(&"*") => {
                line.note(LineStatus::Changed, "all kinds of text are compressed");
            }
            line => route.set("compress.types", list(types), line.unwrap_or(&gzip)),
        }
        if let Some((line, bytes)) =
            self.scope.last("gzip_min_length").and_then(|line| Some((line, size(line.word(1))?)))
        {
            route.set("compress.min_bytes", bytes, line);
        }
    }
}
