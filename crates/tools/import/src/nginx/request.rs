//! Runs a request through a server, in the order of nginx's phases.

use super::rewrite::RewriteInterpreter;
use super::scope::Scope;
use super::upstream::{self, Destination};
use super::variables::{Connection, Variables};
use super::{auth, error_pages, files, index_pages, proxy};
use crate::conditions::Conditions;
use crate::draft::DraftConfig;
use crate::routes::RequestCase;
use crate::statement::{Line, LineStatus};
use crate::table::{HeaderChange, RuleResult, Table, lost_header_status};
use crate::values::{list, number, size, text, verbatim};

/// nginx's limit without `client_max_body_size`.
pub(super) const DEFAULT_BODY_BYTES: u64 = 1 << 20;
const DEFAULT_READ_TIMEOUT_MS: u64 = 60_000;
/// Stands for "unlimited", which routes have no keyword for.
const UNLIMITED_BYTES: u64 = 1 << 53;

pub(super) struct PhaseInterpreter<'a, 'l> {
    scope: Scope<'l>,
    script: RewriteInterpreter<'a, 'l>,
}

impl<'a, 'l: 'a> PhaseInterpreter<'a, 'l> {
    /// `scope` ends with the server.
    pub(super) fn new(
        case: &'a mut RequestCase,
        scope: Scope<'l>,
        connection: Connection<'l>,
    ) -> Self {
        let variables = Variables::new(case, &scope, connection);
        Self { scope, script: RewriteInterpreter { variables, branch: None } }
    }

    /// Runs all phases. Adds the resulting pool to the draft.
    pub(super) fn decide(mut self, draft: &mut DraftConfig) -> Table {
        let (Ok(mut route) | Err(mut route)) = self.forward(draft);
        if route.has("respond.body")
            && let Some(line) = self.scope.last("default_type")
            && !matches!(line.word(1), "text/plain" | "application/octet-stream")
        {
            route.header(
                "response",
                "content-type",
                HeaderChange::Set(verbatim(line.word(1))),
                line,
            );
        }
        error_pages::translate(&self.scope, &mut self.script.variables, &mut route);
        for line in self.scope.all("add_header") {
            match self.script.variables.template(line.word(2), false) {
                Some(value) if value.is_empty() => continue,
                Some(value) if line.word(1).eq_ignore_ascii_case("content-type") => {
                    route.header("response", line.word(1), HeaderChange::Set(value), line);
                }
                Some(value) => {
                    route.header("response", line.word(1), HeaderChange::Add(value), line);
                }
                None => line.note(lost_header_status(line.word(1)), "there is no such variable"),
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
                        "errors get this header too, and would be cached; move it to `by_status`",
                    ),
                    false => line.note(LineStatus::Changed, "the header is added to errors, too"),
                }
            }
        }
        route
    }

    fn forward(&mut self, draft: &mut DraftConfig) -> RuleResult<Table> {
        self.scope.check_known()?;
        let server = self.scope.server();
        self.script.run(server)?;
        self.script.branch = None;
        let (found, _) =
            self.scope.site.locations(server).find(self.script.variables.case, server)?;
        found.iter().for_each(|location| self.scope.enter(location));
        let location = self.scope.innermost();
        if let Some(line) = self.scope.last("internal") {
            return Err(Table::response(404, line));
        }
        self.script.variables.has_real_ip |= self.scope.real_ip().is_some();
        let limited = location.all("limit_except").pop().filter(|block| !self.is_exempt(block));
        limited.iter().for_each(|block| self.scope.enter(block));
        self.scope.check_known()?;
        // The rules of the server have run already.
        let outcome = if found.is_empty() {
            Ok(Table::default())
        } else {
            self.script.run(self.scope.innermost())
        };
        let branch = self.script.branch;
        branch.iter().for_each(|block| self.scope.enter(block));
        let mut route = outcome?;
        self.access_control(&mut route)?;
        let mut blocks = branch.into_iter().chain(limited).chain([location]);
        let own = blocks.find_map(|block| block.all("proxy_pass, grpc_pass").pop());
        let pass = match (own, location.all("try_files").pop()) {
            (_, Some(line)) if own.is_some() || branch.is_some() => {
                return Err(Table::closed(
                    line,
                    "with `proxy_pass` or `if`, `try_files` is not translated",
                ));
            }
            (Some(pass), _) => Some(pass),
            (None, _) => self.serve_files(location, &mut route)?,
        };
        if let Some(pass) = pass {
            self.pass(pass, location, draft, &mut route)?;
        }
        if !route.has("respond") {
            self.compress(&mut route);
        }
        auth::forward_auth(&self.scope, &mut self.script.variables, draft, &mut route)?;
        Ok(route)
    }

    fn pass(
        &mut self,
        pass: &Line,
        location: &Line,
        draft: &mut DraftConfig,
        route: &mut Table,
    ) -> RuleResult {
        let scope = &self.scope;
        if let Some(line) = scope.last("proxy_pass_request_body").filter(|line| line.is("* off")) {
            line.note(LineStatus::Changed, "the body is forwarded, except by `forward_auth`");
        }
        let variables = &mut self.script.variables;
        let to = Destination::new(pass, variables)?;
        proxy::path(&to, location, variables, route)?;
        route.set("pool", draft.pool(upstream::pool(scope, &to)), pass);
        proxy::headers(&to, scope, variables, route);
        let module = pass.word(0).trim_end_matches("pass");
        let default = (DEFAULT_READ_TIMEOUT_MS, scope.site.top.clone());
        route.set_response_timeout(
            scope.time_ms(&format!("{module}read_timeout")).or(Some(default)),
        );
        route.set_longest(
            "timeouts.send",
            scope.time_ms(&format!("{module}send_timeout")).as_slice(),
        );
        Ok(())
    }

    /// Returns the `proxy_pass` for requests without a file, if there is one.
    fn serve_files(&mut self, block: &'l Line, route: &mut Table) -> RuleResult<Option<&'l Line>> {
        let named = files::serve(&self.scope, block, self.script.variables.case, route)?;
        if route.has("files")
            && let Some(page) = index_pages::guarded_scope(&self.scope, self.script.variables.case)?
        {
            if named.is_some() {
                return Err(Table::closed(
                    block,
                    "its index page and the named location need the same access rules",
                ));
            }
            route.cite(page.innermost());
            self.scope = page;
            self.access_control(route)?;
        }

        if let Some(named) = named
            && let Some(pass) = named.last("proxy_pass")
        {
            route.cite(named.innermost());
            self.script.run(named.innermost())?;
            self.scope = named;
            return Ok(Some(pass));
        }
        if !route.has("files") {
            block.note(
                LineStatus::Missing,
                "requests that end here have neither a folder nor a target; they get 404",
            );
            route.unset("rewrite");
            route.extend(&Table::response(404, block));
        }
        Ok(None)
    }

    /// Whether the request has one of the methods of a `limit_except`.
    fn is_exempt(&mut self, block: &Line) -> bool {
        let mut methods = block.rest(1);
        if methods.iter().any(|method| method.eq_ignore_ascii_case("GET")) {
            methods.push("HEAD");
        }
        self.script.variables.case.holds(&Conditions::methods(&methods), block)
    }

    fn access_control(&mut self, route: &mut Table) -> RuleResult {
        let scope = &self.scope;
        let access = scope.access()?;
        if let Some(line) = scope.last("deny").filter(|_| access.admitted().is_empty()) {
            return Err(Table::response(403, line));
        }
        access.apply(self.script.variables.case, route)?;
        if let Some((realm, users)) = scope.on("auth_basic").zip(scope.last("auth_basic_user_file"))
        {
            route.set("basic_auth.realm", text(realm.word(1)), realm);
            route.set("basic_auth.users", text(users.word(1)), users);
        }
        if let Some(line) = scope.real_ip() {
            line.note(
                if scope.last("limit_req").is_some() { LineStatus::Required } else { LineStatus::Missing },
                "clients have the address of the proxy in front; `http.trust_forwarded` reads `X-Forwarded-For`, for a whole listener",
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
        let zones = self.scope.site.top.all("limit_req_zone");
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
