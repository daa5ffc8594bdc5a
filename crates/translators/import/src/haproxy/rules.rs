//! Runs a request through the rules of a frontend and a backend, in HAProxy's order.

use std::rc::Rc;

use evenkeel_http_filters::HeaderRules;
use evenkeel_types::Regex;

use super::address_files::AddressGuards;
use super::cache::CacheActions;
use super::client_limit::ClientLimit;
use super::conditions::{Condition, Layer, RuleContext};
use super::responses::{error_file, monitor_page, redirect, response, template, with_error_file};
use super::retries::exempts_post;
use super::sections::{Proxy, Sections};
use super::server::ListenPort;
use super::{backend, bandwidth};
use crate::draft::DraftConfig;
use crate::pattern::Pattern;
use crate::request_set::{Field, RequestSet};
use crate::routes::RequestCase;
use crate::statement::{Line, NoteRule, Status, UNKNOWN_DIRECTIVE_NOTE};
use crate::table::{HeaderChange, MAX_TIMEOUT_MS, RuleResult, Side, Table};
use crate::values::{list, milliseconds, replacement, verbatim};

const PASSWORD_NOTE: &str =
    "a route can ask for the passwords of one `userlist`, as in `auth unless { http_auth(NAME) }`";
const UNSUPPORTED_CONDITION_NOTE: &str = "routes do not support this condition";

/// Actions that neither allow nor reject. Conditions that read what they store are unknown.
const HARMLESS_ACTIONS: &[NoteRule] = &[
    (Status::Unneeded, "* set-var*", "only the rules that read the variable matter"),
    (
        Status::Required,
        "http-response replace-*, http-response set-status, * early-hint",
        "there is no such action",
    ),
    (
        Status::Missing,
        "* capture, * unset-var*, * set-log-level, * set-nice, * set-tos, * set-mark, * sc-*, * track-sc*, \
         * set-priority-*, * set-timeout, tcp-request * track-sc*, tcp-request * set-var*, tcp-request * capture",
        "there is no such action",
    ),
];

pub(super) struct RuleInterpreter<'a> {
    case: &'a mut RequestCase,
    view: RuleContext,
    route: Table,
    /// The rate limit, which also counts requests that get no target.
    limit: Table,
    /// The `basic_auth`, which also guards the responses of later rules.
    password: Table,
    /// The same for the files of addresses. `None` if their content must be copied instead.
    addresses: Option<AddressGuards>,
    cache: CacheActions,
    /// The rule that has asked for the Prometheus exporter.
    exporter: Option<Line>,
    /// Whether a `deny` without a body of its own has ended the request.
    is_denied: bool,
}

impl<'a> RuleInterpreter<'a> {
    pub(super) fn new(
        case: &'a mut RequestCase,
        layer: Layer,
        is_tls: bool,
        port: Option<u64>,
    ) -> Self {
        Self {
            case,
            view: RuleContext { layer, is_tls, port, changed: Vec::new(), is_rejection: false },
            route: Table::default(),
            limit: Table::default(),
            password: Table::default(),
            addresses: (layer == Layer::Http).then(AddressGuards::default),
            cache: CacheActions::default(),
            exporter: None,
            is_denied: false,
        }
    }

    /// Runs all rules. Adds the resulting pool to the draft, and in TCP mode its `timeout server`
    /// to `timeouts_ms`.
    pub(super) fn decide(
        mut self,
        sections: &Sections<'_>,
        front: &Proxy,
        draft: &mut DraftConfig,
        timeouts_ms: &mut Vec<(u64, Line)>,
    ) -> Table {
        if let Err(response) = self.forward(sections, front, draft, timeouts_ms) {
            self.route = self.exporter.take().map_or(response, |line| draft.metrics_route(&line));
        }
        self.route.extend(&self.limit);
        self.route.extend(&self.password);
        self.addresses.iter().for_each(|guards| guards.write(&mut self.route));
        self.run(front, "http-after-response").err().unwrap_or(self.route)
    }

    /// Runs the rules for connections. Returns their rejection, or else the lists that the client must pass.
    pub(super) fn admit(mut self, proxy: &Proxy, follows_files: bool) -> Table {
        self.addresses = follows_files.then(AddressGuards::default);
        if let Err(rejection) = self.run(proxy, "tcp-request connection") {
            return rejection;
        }

        let mut lists = Table::default();
        self.addresses.iter().for_each(|guards| guards.write(&mut lists));
        lists
    }

    fn forward(
        &mut self,
        sections: &Sections<'_>,
        front: &Proxy,
        draft: &mut DraftConfig,
        timeouts_ms: &mut Vec<(u64, Line)>,
    ) -> RuleResult {
        self.run(front, "tcp-request session")?;
        self.enter(sections, front)?;
        let (back, line) = self.choose(sections, front)?;
        if back.is_http() && self.view.layer != Layer::Http {
            back.head.note(
                Status::Changed,
                "its frontend has `mode tcp`, so connections are relayed unchanged",
            );
            // HAProxy then reads HTTP, and also applies the frontend's rules for it.
            let mut of_front = front.rules.iter().filter(|(rule, _)| rule.is("http-*, redirect"));
            if let Some((rule, _)) = back.rules.first().or_else(|| of_front.next()) {
                return Err(Table::closed(rule, "the frontend needs `mode http` for this"));
            }
        }
        let is_apart = !Rc::ptr_eq(&front.head, &back.head);
        if is_apart {
            self.enter(sections, back)?;
        }
        let server = self.choose_server(back)?;
        if self.view.layer == Layer::Http
            && let Some(response) = error_file(sections, back)
        {
            return Err(response);
        }
        for line in front.all("errorfile").into_iter().chain(back.all("errorfile")) {
            line.note(
                Status::Missing,
                "for errors other than `deny`, save the page without its HTTP head, and name it in `errors.pages`; see docs/guides/error-pages.md",
            );
        }
        if is_apart {
            self.run(back, "http-response")?;
        }
        self.run(front, "http-response")?;
        if is_apart {
            self.run(back, "http-after-response")?;
        }
        if self.view.layer == Layer::Http {
            [front, back].into_iter().for_each(|proxy| self.options(proxy));
            let changed = &self.view.changed;
            self.route.keep_proxy_headers(
                |name| changed.contains(&Field::Header(name.to_owned())),
                &line,
            );
            self.cache.translate(&sections.caches, &mut self.route);
        }
        let port = ListenPort::new(self.view.port, front);
        let pool = backend::pool(sections, back, port, server)?;
        self.route.set(key!("pool"), draft.pool(pool), &line);
        // Without the setting, HAProxy waits without limit.
        let timeout = back.timeout_ms("server").unwrap_or((MAX_TIMEOUT_MS, back.head.clone()));
        if self.view.layer == Layer::Http {
            self.route.set_response_timeout(Some(timeout));
        } else {
            timeouts_ms.push(timeout);
        }
        Ok(())
    }

    fn enter(&mut self, sections: &Sections<'_>, proxy: &Proxy) -> RuleResult {
        if let Some(line) = &proxy.unknown {
            return Err(Table::closed(line, UNKNOWN_DIRECTIVE_NOTE));
        }
        self.run(proxy, "tcp-request content")?;
        if self.view.layer != Layer::Http {
            return Ok(());
        }
        if let Some(line) = proxy.last("monitor-uri").filter(|_| !proxy.head.is("backend")) {
            line.note(Status::Changed, "a request with a query gets this response, too");
            if self
                .case
                .holds(&[RequestSet::text(Field::Path, Pattern::exact(line.word(1), false))], line)
            {
                return Err(monitor_page(line));
            }
        }
        self.run(proxy, "http-request").map_err(|response| match self.is_denied {
            true => with_error_file(sections, proxy, response),
            false => response,
        })?;
        if let Some(line) = proxy.last("stats uri").or(proxy.last("stats")) {
            self.statistics(proxy, line)?;
        }
        self.run(proxy, "redirect")
    }

    /// The page of `stats`, for the requests whose URL begins with its `uri`.
    fn statistics(&mut self, proxy: &Proxy, line: &Line) -> RuleResult {
        let uri = if line.is("stats uri") { line.word(2) } else { "/haproxy?stats" };
        let when = match uri.split_once('?') {
            None => RequestSet::text(Field::Path, Pattern::around(uri, "", false)),
            Some((path, query)) => {
                let mut when = RequestSet::text(Field::Path, Pattern::exact(path, false));
                for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
                    let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
                    when.texts
                        .insert(Field::Query(name.to_owned()), Pattern::around(value, "", false));
                }
                when
            }
        };
        if !self.case.holds(&[when], line) {
            return Ok(());
        }
        match proxy.last("stats auth, stats http-request, stats scope") {
            Some(guard) => {
                guard.note(Status::Missing, "the path of this page returns 404; see `admin.token`");
            }
            None => self.exporter = Some(line.clone()),
        }
        Err(Table::response(404, line))
    }

    fn choose<'s>(
        &mut self,
        sections: &'s Sections<'_>,
        front: &Proxy,
    ) -> RuleResult<(&'s Proxy, Line)> {
        let mut chosen =
            front.last("default_backend").or(front.head.is("listen").then_some(&front.head));
        let mut undecided = Vec::new();
        let rules = front.positions("use_backend");
        let mut search = self.case.search(0..rules.len());
        while let Some(at) = search.next(self.case) {
            let (line, condition) = &front.rules[rules[at]];
            match condition.holds(self.case, &self.view) {
                Some(true) => {
                    chosen = Some(line);
                    break;
                }
                Some(false) => {}
                None => {
                    undecided.push(line);
                    search = self.case.search(at + 1..rules.len());
                }
            }
        }
        // A condition does not matter if the same backend is used either way.
        let matters = |line: &&Line| chosen.is_none_or(|chosen| chosen.word(1) != line.word(1));
        if let Some(line) = undecided.into_iter().find(matters) {
            return Err(Table::closed(line, UNSUPPORTED_CONDITION_NOTE));
        }
        let line = chosen.ok_or_else(|| Table::response(503, &front.head))?;
        let back = sections
            .backend(line.word(1))
            .ok_or_else(|| Table::closed(line, "no enabled backend has this name"))?;
        Ok((back, line.clone()))
    }

    /// The first `use-server` that applies.
    fn choose_server<'p>(&mut self, back: &'p Proxy) -> RuleResult<Option<&'p Line>> {
        for (line, condition) in back.rules("use-server") {
            match condition.holds(self.case, &self.view) {
                Some(true) => return Ok(Some(line)),
                Some(false) => {}
                None => return Err(Table::closed(line, UNSUPPORTED_CONDITION_NOTE)),
            }
        }
        Ok(None)
    }

    /// Runs the rules with this keyword.
    fn run(&mut self, proxy: &Proxy, keyword: &str) -> RuleResult {
        if keyword.starts_with("http-") && self.view.layer != Layer::Http {
            return Ok(());
        }
        let client_limit =
            if self.view.layer == Layer::Address { ClientLimit::find(proxy) } else { None };
        let rules = proxy.positions(keyword);
        let mut search = self.case.search(0..rules.len());
        while let Some(at) = search.next(self.case) {
            let (line, condition) = &proxy.rules[rules[at]];
            let words = line.words();
            let skipped = if line.is("redirect") { 0 } else { keyword.split(' ').count() };
            let action = words.get(skipped..condition.start).unwrap_or_default();
            // After the last rule, the request continues anyway.
            if matches!(action, ["allow" | "accept"]) && at + 1 == rules.len() {
                break;
            }
            let is_translated = action == ["track-sc0", "src"]
                || client_limit.as_ref().is_some_and(|limit| limit.has_rule(line))
                || self.rate_limit(proxy, line, condition).is_some()
                || self.guard_by_file(action, line, condition).is_some()
                || self.require_password(proxy, line, condition)?
                || (action.len() + skipped == words.len()
                    && self.replace_in_response(line).is_some());
            if is_translated {
                search = self.case.search(at + 1..rules.len());
                continue;
            }
            if line.remark(HARMLESS_ACTIONS).is_some() || exempts_post(proxy, line) {
                continue;
            }

            self.view.is_rejection =
                matches!(action, ["deny" | "reject" | "silent-drop" | "tarpit" | "auth", ..]);
            let holds = condition.holds(self.case, &self.view);
            self.view.is_rejection = false;
            match (action, holds) {
                (_, Some(false)) => continue,
                (["cache-use" | "cache-store", ..], _) => self.cache.add(line, holds),
                (["set-bandwidth-limit", arguments @ ..], Some(true)) => {
                    bandwidth::translate(proxy, line, arguments, &mut self.route);
                }
                (["set-bandwidth-limit", ..], _) => bandwidth::note_untranslated(line),
                (["allow" | "accept"], Some(true)) => {
                    self.case.cite(line);
                    break;
                }
                (["allow" | "accept"], None) => {
                    line.note(
                        Status::Closed,
                        "routes do not support this condition, so it exempts no request",
                    );
                }
                (
                    [
                        subcommand @ ("set-header" | "add-header" | "del-header" | "replace-header"
                        | "replace-value"),
                        name,
                        value @ ..,
                    ],
                    holds,
                ) if value.first() != Some(&"-m") => {
                    self.header(
                        line,
                        subcommand,
                        name,
                        value.first().copied().filter(|_| holds.is_some()),
                    );
                    if holds.is_none() && *subcommand == "del-header" {
                        line.note(
                            Status::Required,
                            "routes do not support this condition, so the header is always removed",
                        );
                    }
                }
                (["auth", ..], _) => {
                    return Err(Table::closed(line, PASSWORD_NOTE));
                }
                (_, None) => return Err(Table::closed(line, UNSUPPORTED_CONDITION_NOTE)),
                (_, Some(true)) => {
                    self.act(action, line)
                        .unwrap_or_else(|| Err(Table::closed(line, UNKNOWN_DIRECTIVE_NOTE)))?;
                }
            }
            search = self.case.search(at + 1..rules.len());
        }
        Ok(())
    }

    /// Translates a rule that rejects clients by a file of addresses. `None` for any other rule.
    fn guard_by_file(&mut self, action: &[&str], line: &Line, condition: &Condition) -> Option<()> {
        let is_rejection = matches!(
            action,
            ["deny" | "reject" | "silent-drop"] | ["deny", "deny_status" | "status", "403"]
        );
        if !is_rejection || !line.is("http-request, tcp-request") {
            return None;
        }
        let (file, list_use, others) = condition.without_address_file()?;
        let guards = self.addresses.as_mut()?;
        if !guards.can_add(file, list_use) {
            return None;
        }

        self.view.is_rejection = true;
        let applies = others.holds(self.case, &self.view);
        self.view.is_rejection = false;
        if applies? {
            guards.add(file, list_use, line);
            if self.view.layer == Layer::Http {
                line.note(
                    Status::Changed,
                    "the file is followed, and a rejected client gets Evenkeel's own 403",
                );
            }
        }
        Some(())
    }

    /// Returns whether the rule is an `auth` for the requests without a valid password.
    fn require_password(
        &mut self,
        proxy: &Proxy,
        line: &Line,
        condition: &Condition,
    ) -> RuleResult<bool> {
        if !line.is("http-request auth") {
            return Ok(false);
        }
        let Some((admitted, others)) = condition.without_password() else { return Ok(false) };

        self.view.is_rejection = true;
        let applies = others.holds(self.case, &self.view);
        self.view.is_rejection = false;
        if !applies.ok_or_else(|| Table::closed(line, UNSUPPORTED_CONDITION_NOTE))? {
            return Ok(true);
        }

        let hashes =
            proxy.users.hashes(admitted).ok_or_else(|| Table::closed(line, PASSWORD_NOTE))?;
        let earlier = self.password.part(&[key!("basic_auth.hashes")]);
        let is_replaced = self.view.changed.contains(&Field::Header("authorization".to_owned()));
        if is_replaced || (earlier.has_keys() && earlier != hashes) {
            return Err(Table::closed(line, PASSWORD_NOTE));
        }

        let realm = if line.word(2) == "realm" { line.word(3) } else { proxy.head.word(1) };
        self.password.set(key!("basic_auth.realm"), realm, line);
        self.password.extend(&hashes);
        Ok(true)
    }

    fn act(&mut self, action: &[&str], line: &Line) -> Option<RuleResult> {
        let (from, to) = match action {
            ["deny", options @ ..] => {
                self.is_denied = !options.contains(&"string");
                return response(403, options, line).map(Err);
            }
            ["return", options @ ..] => return response(200, options, line).map(Err),
            ["redirect", options @ ..] => return redirect(&self.view, options, line).map(Err),
            ["use-service", "prometheus-exporter"] => {
                self.exporter = Some(line.clone());
                return Some(Err(Table::default()));
            }
            ["reject" | "silent-drop" | "tarpit", ..] => {
                if self.view.layer == Layer::Http {
                    line.note(Status::Changed, "the request is rejected with 403 immediately");
                }
                return Some(Err(Table::response(403, line)));
            }
            _ if self.route.has(key!("rewrite.regex")) => return None,
            ["set-path", to] => match to
                .strip_prefix("%[path,regsub(")
                .and_then(|call| call.strip_suffix(")]")?.split_once(','))
            {
                Some((from, to)) if !to.contains([',', '\\', '"']) => {
                    (Pattern::search(from, false).map(|_| from.to_owned())?, verbatim(to))
                }
                _ => ("^.*$".to_owned(), template(&self.view, to)?),
            },
            ["replace-path", from, to] => {
                let to = (1..=9).fold(template(&self.view, to)?, |to, group| {
                    to.replace(&format!("\\{group}"), &format!("${{{group}}}"))
                });
                (
                    format!(
                        "^{}$",
                        Pattern::search(from, false)
                            .filter(|it| it.regex() == it.with_groups())?
                            .regex()
                    ),
                    to,
                )
            }
            _ => return None,
        };
        self.route.set(key!("rewrite.regex"), replacement(&from, &to), line);
        self.view.changed.push(Field::Path);
        Some(Ok(()))
    }

    fn header(&mut self, line: &Line, subcommand: &str, name: &str, value: Option<&str>) {
        let side = if line.is("http-request") { Side::Request } else { Side::Response };
        // In a response rule, `hdr` means a header of the response.
        let value = value.filter(|value| side == Side::Request || !value.contains("hdr("));
        match (subcommand, value.and_then(|value| template(&self.view, value))) {
            ("del-header", _) => self.route.header(side, name, HeaderChange::Remove, line),
            ("set-header", Some(value)) => {
                self.route.header(side, name, HeaderChange::Set(value), line);
            }
            // We send our own, and none of the client's.
            ("add-header", Some(value))
                if name.to_ascii_lowercase().starts_with("x-forwarded-") =>
            {
                self.route.header(side, name, HeaderChange::Set(value), line);
            }
            ("add-header", Some(value)) => {
                self.route.header(side, name, HeaderChange::Add(value), line);
            }
            _ if side == Side::Request => self.route.withhold(name, line),
            _ => line.note(Status::Required, "this cannot be expressed"),
        }
        self.view.changed.push(Field::Header(name.to_ascii_lowercase()));
    }

    /// A `replace-header` without a condition. It replaces the whole value, if the expression matches.
    fn replace_in_response(&mut self, line: &Line) -> Option<()> {
        let ["http-response", "replace-header", name, regex, to] = line.words()[..] else {
            return None;
        };
        let regex = format!("^.*?(?:{regex}).*");
        if to.contains('%')
            || Regex::anywhere(&regex).is_err()
            || HeaderRules::single_name(name).is_err()
        {
            return None;
        }

        let to = (0..=9).fold(verbatim(to), |to, group| {
            to.replace(&format!("\\{group}"), &format!("${{{group}}}"))
        });
        self.route.replace_in_response(&name.to_ascii_lowercase(), &regex, &to, line);
        Some(())
    }

    /// Recognises `deny if { sc_http_req_rate(0) gt N }` for clients that are tracked by their
    /// addresses.
    fn rate_limit(&mut self, proxy: &Proxy, line: &Line, condition: &Condition) -> Option<()> {
        let (max, acl) = condition.rate()?;
        if !line.is("http-request deny") || self.limit.has_keys() {
            return None;
        }

        let (tracking, _) =
            proxy.rules.iter().find(|(line, _)| line.words().contains(&"track-sc0"))?;
        let table = proxy.last("stick-table")?;
        if !tracking.words().ends_with(&["track-sc0", "src"]) {
            return None;
        }

        let period = table
            .words()
            .into_iter()
            .find_map(|word| word.split_once("http_req_rate(")?.1.split(')').next())?;
        let period_ms = milliseconds(period, 1).filter(|ms| *ms > 0)?;
        let units = [("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
        let (unit, ms) = units
            .into_iter()
            .find(|(_, ms)| (max * ms).is_multiple_of(period_ms))
            .unwrap_or(("d", 86_400_000));
        [table, tracking, acl].into_iter().for_each(|line| self.limit.cite(line));
        self.limit.set(key!("rate_limit.rate"), format!("{}/{unit}", max * ms / period_ms), line);
        self.limit.set(key!("rate_limit.burst"), max, line);
        line.note(
            Status::Changed,
            "each listener counts separately, rejected requests are not counted, and they get 429",
        );
        Some(())
    }

    /// Settings that frontends and backends both may have.
    fn options(&mut self, proxy: &Proxy) {
        if let Some(line) = proxy.last("option forwardfor") {
            let options = line.rest(2);
            let name = options.iter().skip_while(|word| **word != "header").nth(1);
            if name.is_some()
                || self.view.changed.contains(&Field::Header("x-forwarded-for".to_owned()))
            {
                let change = HeaderChange::Set("{client_ip}".to_owned());
                self.route.header(Side::Request, name.unwrap_or(&"x-forwarded-for"), change, line);
            }
            // `if-none` only makes sense behind a proxy whose value the servers rely on.
            line.note(
                if options.contains(&"if-none") { Status::Required } else { Status::Changed },
                "the client's value of this header is replaced; see `http.trust_forwarded`",
            );
        }
        if let Some(line) = proxy.last("option originalto") {
            let name = line.words().into_iter().skip_while(|word| *word != "header").nth(1);
            self.route.withhold(name.unwrap_or("x-original-to"), line);
        }
        if let Some(line) = proxy.last("unique-id-header") {
            self.route.withhold(line.word(1), line);
        }
        if let Some(line) = proxy.last("compression algo") {
            self.route.set(key!("compress.algorithms"), list(["gzip"]), line);
            if let Some(line) = proxy.last("compression type") {
                let types = line
                    .rest(2)
                    .into_iter()
                    .map(|name| format!("{name}{}", if name.ends_with('/') { "*" } else { "" }));
                self.route.set(key!("compress.types"), list(types), line);
            }
        }
    }
}
