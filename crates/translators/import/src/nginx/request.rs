//! Runs a request through a server, in the order of nginx's phases.

mod outcomes;

use std::rc::Rc;

pub(super) use self::outcomes::decide;
use super::content::error_pages::PassedError;
use super::content::files::Candidates;
use super::content::{error_pages, fastcgi, files, index_pages};
use super::locations::{Match, slash_redirect};
use super::rewrite::RewriteInterpreter;
use super::scope::Scope;
use super::upstream::Destination;
use super::variables::{Connection, Variables};
use super::{auth, bandwidth, cache, proxy, response_headers};
use crate::draft::DraftConfig;
use crate::request_set::RequestSet;
use crate::routes::RequestCase;
use crate::statement::{Line, Status};
use crate::table::{HeaderChange, RuleResult, Side, Table, UNLIMITED_BYTES};
use crate::values::{duration, list, number, size, verbatim};

/// nginx's limit without `client_max_body_size`.
pub(super) const DEFAULT_BODY_BYTES: u64 = 1 << 20;
/// nginx responds with 500 after so many changes of the location.
const MAX_REDIRECTS: usize = 10;
const HANDLERS: &str = "proxy_pass, grpc_pass, fastcgi_pass, uwsgi_pass, scgi_pass, stub_status";

struct PhaseInterpreter<'a, 'l> {
    scope: Scope<'l>,
    script: RewriteInterpreter<'a, 'l>,
    /// The scopes whose access phase the request has passed.
    passed: Vec<Scope<'l>>,
    /// The `internal` of a location that only `X-Accel-Redirect` leads to.
    internal: Option<&'l Line>,
    /// The path in the root of the one file that is served.
    fixed_file: Option<String>,
    /// The `error_page` that the request is still to follow after its target.
    assumed_error: Option<&'l Line>,
    /// An `error_page` has led here. Without `recursive_error_pages`, no further one applies.
    follows_error: bool,
    /// How many tests of the request had been made when it reached its target.
    tests_until_target: usize,
    /// The errors of the target that lead to a named location.
    passed_errors: Vec<PassedError<'l>>,
}

/// What one run of the rules assumes about the things that only a running balancer knows.
#[derive(Clone, Copy, Default)]
struct Assumptions<'l> {
    /// In how many places the requested file is missing.
    missing_files: usize,
    /// The target fails with a status of this `error_page`.
    error: Option<&'l Line>,
}

/// Where a request goes next.
enum Step<'l> {
    /// To the rules of the server, and then to the location of its URI.
    Server,
    Search,
    Named(Scope<'l>),
    Done,
}

impl<'a, 'l: 'a> PhaseInterpreter<'a, 'l> {
    fn new(
        case: &'a mut RequestCase,
        server: &Scope<'l>,
        connection: Connection<'l>,
        assumed: Assumptions<'l>,
    ) -> Self {
        let script = RewriteInterpreter::new(
            Variables::new(case, server, connection),
            assumed.missing_files,
        );
        Self {
            scope: server.clone(),
            script,
            passed: Vec::new(),
            internal: None,
            fixed_file: None,
            assumed_error: assumed.error,
            follows_error: false,
            tests_until_target: 0,
            passed_errors: Vec::new(),
        }
    }

    /// Runs all phases.
    fn route(&mut self, draft: &mut DraftConfig) -> Table {
        let mut route = Table::default();
        if let Err(mut response) = self.forward(draft, &mut route) {
            // An earlier location may have had guards.
            if self.passed.iter().any(Scope::has_guards) && !response.is_rejection() {
                response = Table::closed(
                    self.scope.innermost(),
                    "a fixed response cannot follow a location with guards",
                );
            }
            route = response;
        }
        self.internal.inspect(|line| route.set(key!("internal"), true, line));

        if route.has(key!("respond.body"))
            && let Some(line) = self.scope.last("default_type")
            && !matches!(line.word(1), "text/plain" | "application/octet-stream")
        {
            let change = HeaderChange::Set(verbatim(line.word(1)));
            route.header(Side::Response, "content-type", change, line);
        }

        let can_hand_over = self.internal.is_none()
            && self.script.successful_test().is_none()
            && !self.script.untested_rewrite.has_keys();
        let guards = self.passed.iter().find(|scope| scope.has_guards()).unwrap_or(&self.scope);
        let passed =
            error_pages::translate(&self.scope, guards, &mut self.script.variables, &mut route);
        if can_hand_over && !self.follows_error {
            self.passed_errors = passed;
        } else if !self.follows_error || self.scope.on("recursive_error_pages").is_some() {
            passed.iter().for_each(PassedError::note_untranslated);
        }

        response_headers::add(&self.scope, &mut self.script.variables, &mut route);
        route
    }

    fn forward(&mut self, draft: &mut DraftConfig, route: &mut Table) -> RuleResult {
        let mut step = Step::Server;
        for _ in 0..=MAX_REDIRECTS {
            match step {
                Step::Server => {
                    self.scope = self.scope.sibling(&[]);
                    self.scope.check_known()?;
                    self.script.run(&self.scope)?;
                    self.search()?;
                }
                Step::Search => self.search()?,
                Step::Named(scope) => self.scope = scope,
                Step::Done if let Some(line) = self.assumed_error.take() => {
                    self.follow_error(line, route)?;
                }
                Step::Done => {
                    self.tests_until_target = self.script.variables.case.position();
                    return self.finish(draft, route);
                }
            }
            step = self.location(draft, route)?;
        }
        Err(Table::response(500, self.scope.innermost()))
    }

    /// Begins the route that the first one hands over to. The guards of the first have applied already.
    fn follow_error(&mut self, line: &'l Line, route: &mut Table) -> RuleResult {
        let named = line.words().pop().and_then(|name| self.scope.named(name));
        self.scope = named.ok_or_else(|| Table::closed(line, "this location does not exist"))?;
        self.passed.clear();
        self.follows_error = true;

        *route = route.part(&[key!("max_body_bytes"), key!("rate_limit")]);
        self.script.variables.case.cite(self.scope.innermost());
        Ok(())
    }

    fn search(&mut self) -> RuleResult {
        let server = self.scope.server();
        self.scope = self.scope.sibling(&[]);
        let (found, kind) =
            self.scope.site.locations(server).find(self.script.variables.case, server)?;
        self.scope = self.scope.sibling(&found);

        if let (Some(line), Some(owner), None) =
            (self.scope.last("internal"), self.scope.owner("internal"), &self.script.variables.uri)
        {
            if !self.scope.accel_locations().contains(&Rc::as_ptr(owner).addr()) {
                return Err(Table::response(404, line));
            }
            self.internal = Some(line);
        }
        if kind == Match::Redirect {
            return Err(slash_redirect(self.scope.innermost()));
        }
        Ok(())
    }

    /// The phases of one location, or of a server for the requests without one.
    fn location(&mut self, draft: &mut DraftConfig, route: &mut Table) -> RuleResult<Step<'l>> {
        let location = self.scope.innermost();
        self.script.variables.has_real_ip |= !self.scope.knows_client();
        let limited = location.all("limit_except").pop().filter(|block| !self.is_exempt(block));
        limited.iter().for_each(|block| self.scope.enter(block));
        self.scope.check_known()?;
        self.body_limit(route)?;

        let rewrites = self.script.variables.case.rewrites.len();
        let mut branch = None;
        if location.is("location") {
            let outcome = self.script.run(&self.scope);
            branch = self.script.branch;
            branch.iter().for_each(|block| self.scope.enter(block));
            if let Some(named) =
                self.script.returned.take().and_then(|status| self.error_location(status))
            {
                self.follows_error = true;
                return Ok(Step::Named(named));
            }
            outcome?;
            if self.script.needs_search {
                return Ok(Step::Search);
            }
        }
        self.access_control(route)?;

        // Neither `if` nor `limit_except` inherits `try_files`.
        let tries = self.scope.innermost().all("try_files").pop();
        let mut blocks = branch.into_iter().chain(limited).chain([location]);
        let variables = &mut self.script.variables;
        match (blocks.find_map(|block| block.all(HANDLERS).pop()), tries) {
            (None, _) => return self.serve_files(tries, draft, route),
            (Some(pass), _) if pass.is("fastcgi_pass") => {
                fastcgi::pass(pass, &self.scope, variables, draft, route)?;
            }
            (Some(other), _) if !other.is("proxy_pass, grpc_pass") => {
                return not_found(Table::response(404, other), route);
            }
            (Some(_), Some(line)) => {
                return Err(Table::closed(
                    line,
                    "with `proxy_pass`, `try_files` is not translated",
                ));
            }
            (Some(pass), None) => {
                let to = Destination::new(pass, variables)?;
                route.extend(&self.script.untested_rewrite);
                proxy::path(
                    &to,
                    location,
                    variables.case.rewrites.len() == rewrites,
                    variables,
                    route,
                )?;
                proxy::connect(&to, &self.scope, draft, route);
                proxy::headers(&to, &self.scope, variables, route);
                cache::translate(pass, &self.scope, variables, route);
            }
        }
        Ok(Step::Done)
    }

    fn serve_files(
        &mut self,
        tries: Option<&'l Line>,
        draft: &mut DraftConfig,
        route: &mut Table,
    ) -> RuleResult<Step<'l>> {
        let line = tries.unwrap_or(self.scope.innermost());
        let mut last = tries.and_then(|line| line.words().pop()).unwrap_or("=404");
        if last == "=404"
            && let Some(named) = self.error_location(404)
        {
            self.follows_error = true;
            last = named.innermost().word(1);
        } else if last == "=404"
            && let Some(page) = error_pages::for_missing_file(&self.scope)
        {
            self.script.variables.case.cite(page);
            last = page.words().pop().unwrap_or(last);
        }

        // Each file that is named by groups needs a route of its own, with another rewrite.
        let names = tries.map(files::names_by_groups).unwrap_or_default();
        let mut name = None;
        for (at, own) in names.iter().enumerate() {
            name = Some(*own);
            if at + 1 == names.len() || self.script.file_exists(&self.scope, name, line)? {
                break;
            }
        }

        let tried = Candidates::new(tries, name, &self.scope, &mut self.script.variables)?;
        if tried.always_finds {
            last = "=404";
        }
        route.cite(line);

        let mut served = Table::default();
        let fixed_file =
            files::serve(&self.scope, &tried, line, &mut self.script.variables, &mut served)?;
        if !served.has(key!("files"))
            || (last != "=404" && !self.script.file_exists(&self.scope, name, line)?)
        {
            return match self.last_resort(last, line) {
                Err(missing) if !served.has(key!("files")) && last == "=404" => {
                    not_found(missing, route)
                }
                next => next,
            };
        }
        route.extend(&served);
        self.fixed_file = fixed_file;

        if tried.has_folder {
            fastcgi::index_scripts(&self.scope, &mut self.script.variables, draft, route)?;
        }
        if let Some(page) = index_pages::guarded_scope(&self.scope, self.script.variables.case)? {
            route.cite(page.innermost());
            self.scope = page;
            self.access_control(route)?;
        }
        Ok(Step::Done)
    }

    /// The location of `error_page STATUS = @name`, which then responds in place of the error.
    fn error_location(&mut self, status: u64) -> Option<Scope<'l>> {
        // Without `recursive_error_pages`, that happens only once.
        let is_first = !self.scope.innermost().is("location @*");
        let line = error_pages::passing_line(&self.scope, status).filter(|_| is_first)?;

        self.script.variables.case.cite(line);
        self.scope.named(line.words().pop()?)
    }

    fn last_resort(&mut self, last: &str, line: &Line) -> RuleResult<Step<'l>> {
        if let Some(status) = last.strip_prefix('=').and_then(number) {
            if self.script.file_tests.is_empty() {
                line.note(
                    Status::Missing,
                    "requests that end here have neither a folder nor a target; they get 404",
                );
            }
            return Err(Table::response(status, line));
        }

        let closed = || Table::closed(line, "this last resort cannot be expressed");
        if last.starts_with('@') {
            let named = self.scope.named(last).ok_or_else(closed)?;
            self.script.variables.case.cite(named.innermost());
            return Ok(Step::Named(named));
        }
        self.script.variables.change_uri(last, line).ok_or_else(closed)?;
        Ok(Step::Server)
    }

    fn finish(&mut self, draft: &mut DraftConfig, route: &mut Table) -> RuleResult {
        self.compress(route);
        bandwidth::translate(&self.scope, route);
        if route.number(key!("max_body_bytes")) == Some(DEFAULT_BODY_BYTES) {
            route.unset(key!("max_body_bytes"));
        }

        let asking = self.passed.iter().rfind(|scope| scope.on("auth_request").is_some());
        asking.map_or(Ok(()), |scope| {
            auth::forward_auth(scope, &mut self.script.variables, draft, route)
        })
    }

    /// Each location that a request enters checks its length, except a named one.
    fn body_limit(&self, route: &mut Table) -> RuleResult {
        if self.scope.innermost().is("location @*") {
            return Ok(());
        }

        let line = self.scope.last("client_max_body_size");
        let bytes = match line {
            Some(line) => {
                size(line.word(1)).ok_or_else(|| Table::closed(line, "this is not a size"))?
            }
            None => DEFAULT_BODY_BYTES,
        };

        let bytes = if bytes == 0 { UNLIMITED_BYTES } else { bytes };
        if route.number(key!("max_body_bytes")).is_none_or(|known| bytes < known) {
            route.set(key!("max_body_bytes"), bytes, line.unwrap_or(self.scope.site.top));
        }
        Ok(())
    }

    /// Whether the request has one of the methods of a `limit_except`.
    fn is_exempt(&mut self, block: &Line) -> bool {
        let mut methods = block.rest(1);
        if methods.iter().any(|method| method.eq_ignore_ascii_case("GET")) {
            methods.push("HEAD");
        }
        self.script.variables.case.holds(&RequestSet::methods(&methods), block)
    }

    fn access_control(&mut self, route: &mut Table) -> RuleResult {
        let scope = &self.scope;
        if self.passed.iter().any(|earlier| earlier.conflicts_with(scope)) {
            return Err(Table::closed(
                scope.innermost(),
                "a route cannot have two guards of one kind",
            ));
        }
        self.passed.push(scope.clone());

        let access = scope.access()?;
        if let Some(line) = scope.last("deny").filter(|_| access.admitted().is_empty()) {
            return Err(Table::response(403, line));
        }
        access.apply(self.script.variables.case, route)?;
        if let Some((realm, users)) = scope.on("auth_basic").zip(scope.last("auth_basic_user_file"))
        {
            route.set(key!("basic_auth.realm"), realm.word(1), realm);
            route.set(key!("basic_auth.users"), users.word(1), users);
        }
        if scope.on("auth_request").is_some() {
            auth::assign_variables(scope, &mut self.script.variables);
        }
        if let Some(line) = scope.real_ip() {
            line.note(
                Status::Required,
                "clients have the address of the proxy in front; `http.trust_forwarded` reads `X-Forwarded-For`, for a whole listener",
            );
        }

        // Only the first location with limits counts a request.
        if route.has(key!("rate_limit")) {
            return Ok(());
        }
        for line in self.scope.all("limit_req") {
            match self.rate_limit(line, route) {
                Some(()) => line.note(
                    Status::Changed,
                    "each listener counts separately, and rejected requests get 429",
                ),
                None => line.note(
                    Status::Required,
                    "a route has one rate limit, by address, header or cookie",
                ),
            }
        }
        Ok(())
    }

    fn rate_limit(&mut self, line: &Line, route: &mut Table) -> Option<()> {
        fn option<'w>(line: &'w Line, name: &str) -> Option<&'w str> {
            line.words().into_iter().find_map(|word| word.strip_prefix(name)?.split(':').next())
        }
        let zones = self.scope.site.top.all("limit_req_zone");
        let zone = zones.into_iter().find(|zone| option(zone, "zone=") == option(line, "zone="))?;
        let key = self.script.variables.expand(zone.word(1))?.replace(['{', '}'], "");
        let key = match &*key {
            // `geo` and `map` exempt clients by giving them an empty key.
            "" => return Some(()),
            _ if route.has(key!("rate_limit")) => return None,
            "$binary_remote_addr" | "$remote_addr" => "client-ip".to_owned(),
            key if key.matches('$').count() != 1 => return None,
            key if let Some(name) = key.strip_prefix("$cookie_") => format!("cookie:{name}"),
            key => format!("header:{}", key.strip_prefix("$http_")?.replace('_', "-")),
        };
        if key != "client-ip" {
            zone.note(Status::Required, "requests without this value are limited by their address; nginx does not limit them");
        }
        let rate = option(zone, "rate=")?.replace("r/", "/");
        let burst = option(line, "burst=").map_or(Some(0), number)?;
        let undelayed = if line.words().contains(&"nodelay") {
            burst
        } else {
            option(line, "delay=").map_or(Some(0), number)?.min(burst)
        };
        let (count, unit) = rate.split_once('/').unwrap_or((&rate, "s"));
        let count = number(count).filter(|count| *count > 0)?;
        let period_ms = if unit == "m" { 60_000 } else { 1_000 };
        let max_delay_ms = ((burst - undelayed) * period_ms).div_ceil(count);

        route.set(key!("rate_limit.key"), key, zone);
        route.set(key!("rate_limit.rate"), rate, zone);
        // nginx counts the requests beyond the first.
        route.set(key!("rate_limit.burst"), undelayed + 1, line);
        if max_delay_ms > 0 {
            route.set(key!("rate_limit.max_delay"), duration(max_delay_ms), line);
        }
        Some(())
    }

    fn compress(&self, route: &mut Table) {
        let Some(gzip) = self.scope.on("gzip") else { return };
        route.set(key!("compress.algorithms"), list(["gzip"]), gzip);
        let lines = self.scope.all("gzip_types");
        let types: Vec<_> = lines
            .iter()
            .flat_map(|line| line.rest(1))
            .filter(|name| *name != "text/html")
            .chain(["text/html"])
            .collect();
        match lines.last() {
            Some(line) if types.contains(&"*") => {
                line.note(Status::Changed, "all kinds of text are compressed");
            }
            line => route.set(key!("compress.types"), list(types), line.unwrap_or(&gzip)),
        }
        if let Some((line, bytes)) =
            self.scope.last("gzip_min_length").and_then(|line| Some((line, size(line.word(1))?)))
        {
            route.set(key!("compress.min_bytes"), bytes, line);
        }
    }
}

/// Ends a request with this response. nginx checks its guards first.
fn not_found<'l>(response: Table, route: &mut Table) -> RuleResult<Step<'l>> {
    if !evenkeel_config::guard_keys().iter().any(|guard| route.has(guard)) {
        return Err(response);
    }

    route.extend(&response);
    Ok(Step::Done)
}
