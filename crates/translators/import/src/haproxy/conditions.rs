//! ACLs, and the conditions that are made of them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use ipnet::{IpNet, Ipv4Net};

use super::address_files::ListUse;
use super::syntax::note_copied;
use super::users::Admitted;
use crate::networks::network;
use crate::pattern::Pattern;
use crate::request_set::{Field, MAX_NETWORKS, RequestSet};
use crate::routes::RequestCase;
use crate::statement::{AddressFile, Line, Source, Status};
use crate::values::number;

/// Together, these stay within the length of a regular expression.
const VALUES_PER_ROUTE: usize = 20;
const MAX_JOINED_VALUE_BYTES: usize = 48;

/// The ends of the expressions for a host that may have a port.
const ANY_PORT: [&str; 4] = ["(:([0-9]){1,5})?$", "(:[0-9]+)?$", "(:[0-9]{1,5})?$", r"(:\d+)?$"];

/// What one ACL line tests.
#[derive(Debug)]
enum AclTest {
    /// Whether the request is in one of these sets, as seen at this layer.
    Request(Layer, Vec<RequestSet>),
    Not(Box<Self>),
    /// Whether the client's address is in this file. The second test has its present content.
    InFile(Rc<AddressFile>, Box<Self>),
    IsTls,
    /// Whether a connection that passes through begins with a ClientHello.
    IsHello,
    /// The value of an environment variable.
    Env(bool),
    /// Whether the client has made more requests than this.
    Exceeds(u64),
    /// Whether this sample fetch counts at least so many open connections.
    Connections(String, u64),
    /// Whether the request has the password of one of these users.
    Password(Admitted),
    Unknown,
}

/// What a rule can see of a client, besides its address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layer {
    Address,
    /// The TLS hello of a connection that passes through.
    Hello,
    /// A TLS session without HTTP.
    Session,
    Http,
}

/// What is known at the point where a condition is evaluated.
pub(super) struct RuleContext {
    pub(super) layer: Layer,
    pub(super) is_tls: bool,
    /// The port of the listener, if it has only one.
    pub(super) port: Option<u64>,
    /// The fields that earlier rules have changed; routes only see the original request.
    pub(super) changed: Vec<Field>,
    /// Whether the rule rejects requests, so that its condition must miss none.
    pub(super) is_rejection: bool,
}

/// Tests of which one must hold.
type Acl = Vec<(Rc<AclTest>, Line)>;

/// The named ACLs of a section.
pub(super) struct Acls<'a> {
    named: BTreeMap<String, Acl>,
    /// What `var(NAME)` stands for.
    variables: BTreeMap<String, String>,
    source: &'a dyn Source,
}

/// The `if` or `unless` of a rule.
#[derive(Debug)]
pub(super) struct Condition {
    /// How many words come before it.
    pub(super) start: usize,
    is_unless: bool,
    /// One of the lists must hold, and in it every ACL must have the result beside it.
    alternatives: Vec<Vec<(bool, Acl)>>,
}

impl<'a> Acls<'a> {
    pub(super) fn new(lines: &[Line], source: &'a dyn Source) -> Self {
        let variables = variables(lines);
        let mut acls = BTreeMap::<String, Acl>::new();
        for line in lines.iter().filter(|line| line.is("acl")) {
            let test = test(&line.rest(2), &variables, source).unwrap_or_else(|| {
                line.note(Status::Missing, "routes have no such condition");
                AclTest::Unknown
            });
            let test = test.with_file_of(line);
            let acl = acls.entry(line.word(1).to_owned()).or_default();
            if acl.last_mut().and_then(|(last, _)| Rc::get_mut(last)?.add_networks(&test)).is_some()
            {
                drop(line.cite());
            } else {
                acl.push((test.into(), line.clone()));
            }
        }
        Self { named: acls, variables, source }
    }

    pub(super) fn condition(&self, line: &Line) -> Condition {
        let words = line.words();
        let start =
            words.iter().position(|word| matches!(*word, "if" | "unless")).unwrap_or(words.len());
        let mut alternatives = Vec::new();
        let mut terms = Vec::new();
        let mut wanted = true;
        let read =
            |words: &[&str]| test(words, &self.variables, self.source).unwrap_or(AclTest::Unknown);
        let alone = |test: AclTest| vec![(Rc::new(test), line.clone())];
        let own = |words: &[&str]| alone(read(words));
        let mut rest = words.iter().copied().skip(start + 1);
        while let Some(word) = rest.next() {
            let name = word.trim_start_matches('!');
            wanted ^= (word.len() - name.len()) % 2 == 1;
            let acl = match name {
                "" => continue,
                "||" | "or" | "OR" => {
                    alternatives.push(std::mem::take(&mut terms));
                    continue;
                }
                "{" => {
                    let words: Vec<_> = rest.by_ref().take_while(|word| *word != "}").collect();
                    let test = read(&words);
                    let is_address = words.first() == Some(&"src");
                    alone(if is_address { test.with_file_of(line) } else { test })
                }
                _ if let Some(acl) = self.named.get(name) => acl.clone(),
                "TRUE" => own(&["always_true"]),
                "FALSE" => own(&["always_false"]),
                "LOCALHOST" => own(&["src", "127.0.0.0/8", "::1"]),
                "METH_GET" => own(&["method", "GET", "HEAD"]),
                _ => own(&name
                    .strip_prefix("METH_")
                    .map_or(Vec::new(), |method| vec!["method", method])),
            };
            terms.push((std::mem::replace(&mut wanted, true), acl));
        }
        alternatives.push(terms);
        // Constants come first, so that a rule that is switched off needs no routes.
        for terms in &mut alternatives {
            drop_implied_hello(terms);
            terms.sort_by_key(|(_, acl)| {
                !acl.iter().all(|(test, _)| matches!(**test, AclTest::Env(_)))
            });
        }
        Condition { start, is_unless: line.word(start) == "unless", alternatives }
    }
}

impl Condition {
    /// Whether the rule applies; `None` if that depends on something that routes cannot match on.
    pub(super) fn holds(&self, case: &mut RequestCase, context: &RuleContext) -> Option<bool> {
        let mut fails = |(wanted, acl): &(bool, Acl)| {
            Some(any(acl, |(test, line)| test.holds(case, context, line))? != *wanted)
        };
        Some(any(&self.alternatives, |terms| Some(!any(terms, &mut fails)?))? != self.is_unless)
    }

    /// Splits a condition that never holds for a request with a valid password. Returns whose
    /// passwords are valid, and the condition for all other requests.
    pub(super) fn without_password(&self) -> Option<(&Admitted, Self)> {
        let admitted = self.alternatives.iter().flatten().find_map(|(_, acl)| password_of(acl))?;
        let is_exemption = |(wanted, acl): &(bool, Acl)| {
            *wanted == self.is_unless && password_of(acl) == Some(admitted)
        };

        let mut alternatives = self.alternatives.clone();
        if self.is_unless {
            let at = alternatives
                .iter()
                .position(|terms| matches!(&terms[..], [only] if is_exemption(only)))?;
            alternatives.remove(at);
        } else {
            for terms in &mut alternatives {
                let at = terms.iter().position(is_exemption)?;
                terms.remove(at);
            }
        }
        Some((admitted, Self { start: self.start, is_unless: self.is_unless, alternatives }))
    }

    /// Splits a condition that depends on one file of addresses. Returns that file, how a rejection
    /// with this condition uses it, and the condition under which it does.
    pub(super) fn without_address_file(&self) -> Option<(&Rc<AddressFile>, ListUse, Self)> {
        let [terms] = &self.alternatives[..] else { return None };
        if self.is_unless && terms.len() > 1 {
            return None;
        }

        let (at, wanted, file) = terms.iter().enumerate().find_map(|(at, (wanted, acl))| {
            let [(test, _)] = &acl[..] else { return None };
            let AclTest::InFile(file, _) = &**test else { return None };
            Some((at, *wanted, file))
        })?;
        let list_use = if wanted == self.is_unless { ListUse::Allow } else { ListUse::Deny };

        let mut others = terms.clone();
        others.remove(at);
        Some((
            file,
            list_use,
            Self { start: self.start, is_unless: false, alternatives: vec![others] },
        ))
    }

    /// The request limit, if the condition only tests whether a client has exceeded it.
    pub(super) fn rate(&self) -> Option<(u64, &Line)> {
        let (AclTest::Exceeds(max), line) = self.only_test()? else { return None };
        Some((*max, line))
    }

    /// The sample fetch and the lowest count that matches, if the condition only tests open connections.
    pub(super) fn connections(&self) -> Option<(&str, u64)> {
        let (AclTest::Connections(fetch, count), line) = self.only_test()? else { return None };
        drop(line.cite());
        Some((fetch, *count))
    }

    fn only_test(&self) -> Option<(&AclTest, &Line)> {
        if let [terms] = &self.alternatives[..]
            && let [(true, acl)] = &terms[..]
            && let [(test, line)] = &acl[..]
            && !self.is_unless
        {
            return Some((test, line));
        }
        None
    }
}

/// HAProxy compares an IPv4 client with IPv6 networks as `::ffff:a.b.c.d`.
fn has_mapped_ipv4(network: &IpNet) -> bool {
    network.contains(&IpAddr::from(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped()))
}

/// The users of an ACL that only tests a password.
fn password_of(acl: &Acl) -> Option<&Admitted> {
    let [(test, line)] = &acl[..] else { return None };
    let AclTest::Password(admitted) = &**test else { return None };
    drop(line.cite());
    Some(admitted)
}

/// Only a ClientHello has a server name, so a test of the name is enough.
fn drop_implied_hello(terms: &mut Vec<(bool, Acl)>) {
    let requires = |(wanted, acl): &(bool, Acl), is_it: fn(&AclTest) -> bool| {
        *wanted && acl.iter().all(|(test, _)| is_it(test))
    };
    let tests_name = |test: &AclTest| matches!(test, AclTest::Request(Layer::Hello, _));

    if terms.iter().any(|term| requires(term, tests_name)) {
        terms.retain(|term| !requires(term, |test| matches!(test, AclTest::IsHello)));
    }
}

/// "Or" in three-valued logic: what is unknown does not matter if something else holds.
fn any<T>(all: &[T], mut holds: impl FnMut(&T) -> Option<bool>) -> Option<bool> {
    let mut result = Some(false);
    for one in all {
        match holds(one) {
            Some(true) => return Some(true),
            Some(false) => {}
            None => result = None,
        }
    }
    result
}

impl AclTest {
    /// Marks a test of addresses that has its values from the file of `line`.
    fn with_file_of(self, line: &Line) -> Self {
        match (line.address_file.get(), &self) {
            (Some(file), Self::Request(Layer::Address, sets))
                if !sets.iter().flat_map(|set| &set.from).any(has_mapped_ipv4) =>
            {
                Self::InFile(Rc::clone(file), Box::new(self))
            }
            _ => self,
        }
    }

    /// Joins two lists of networks if one route can hold both.
    fn add_networks(&mut self, other: &Self) -> Option<()> {
        let (Self::Request(Layer::Address, own), Self::Request(Layer::Address, more)) =
            (self, other)
        else {
            return None;
        };
        let ([own], [more]) = (&mut own[..], &more[..]) else { return None };

        let fits = !own.from.is_empty()
            && !more.from.is_empty()
            && own.from.len() + more.from.len() <= MAX_NETWORKS;
        fits.then(|| own.from.extend(&more.from))
    }

    fn holds(&self, case: &mut RequestCase, context: &RuleContext, line: &Line) -> Option<bool> {
        match self {
            Self::Request(layer, sets) => {
                let differs =
                    sets.iter().flat_map(|when| when.texts.keys()).any(|field| match field {
                        Field::Cookie(_) => {
                            context.changed.contains(&Field::Header("cookie".to_owned()))
                        }
                        // HAProxy also separates parameters at `;`, and does not decode them.
                        Field::Query(_) => context.is_rejection,
                        Field::Host => context.changed.contains(&Field::Header("host".to_owned())),
                        other => context.changed.contains(other),
                    });
                ([Layer::Address, context.layer].contains(layer) && !differs)
                    .then(|| case.holds(sets, line))
            }
            Self::Not(inner) => inner.holds(case, context, line).map(|holds| !holds),
            Self::InFile(file, content) => {
                note_copied(line, &file.path);
                content.holds(case, context, line)
            }
            Self::Env(value) => {
                line.note(Status::Changed, "the variable is read once, from the environment of the import; if it is not set there, it matches nothing");
                Some(*value)
            }
            Self::IsTls => (context.layer != Layer::Address).then_some(context.is_tls),
            // Only a server name shows it to a route, so a rejection could be avoided.
            Self::IsHello if context.layer == Layer::Hello && !context.is_rejection => {
                line.note(Status::Required, "TLS without a server name counts as another protocol");
                let with_name = RequestSet::text(Field::Host, Pattern::search(".", false)?);
                Some(case.holds(&[with_name], line))
            }
            Self::IsHello
            | Self::Exceeds(_)
            | Self::Connections(..)
            | Self::Password(_)
            | Self::Unknown => None,
        }
    }
}

/// The variables that keep the host or the path, because the first rules set them, and no later
/// one does. pfSense tests hosts and paths in this way.
fn variables(lines: &[Line]) -> BTreeMap<String, String> {
    let mut rules = lines.iter().filter(|line| line.is("http-request, tcp-request content"));
    // These run first, wherever they are written.
    if rules.clone().any(|line| line.is("tcp-request") && line.words().len() > 3) {
        return BTreeMap::new();
    }

    let mut variables = BTreeMap::new();
    while let Some(["http-request", action, fetch]) =
        rules.next().map(|line| line.words()).as_deref()
        && let Some(variable) = action.strip_prefix("set-").filter(|rest| rest.starts_with("var("))
    {
        // A fetch without a result would leave an earlier value, and one of a list stores only its end.
        let is_certain =
            matches!(&*fetch.to_ascii_lowercase(), "path" | "hdr(host)" | "req.hdr(host)");
        if !is_certain || !variable.starts_with("var(txn.") {
            continue;
        }

        let name = variable["var".len()..].trim_end_matches(')');
        let changes = lines.iter().flat_map(|line| line.words());
        if changes.filter(|word| word.contains("set-var") && word.contains(name)).count() == 1 {
            variables.insert(variable.to_owned(), (*fetch).to_owned());
        }
    }
    variables
}

/// Reads `FETCH [FLAGS] VALUES`.
fn test(
    words: &[&str],
    variables: &BTreeMap<String, String>,
    source: &dyn Source,
) -> Option<AclTest> {
    let (fetch, mut values) = words.split_first()?;
    let fetch = variables.get(*fetch).map_or(*fetch, String::as_str);
    let mut ignore_case = false;
    let mut method = None;
    loop {
        match values {
            ["-i", rest @ ..] => (ignore_case, values) = (true, rest),
            ["-m", name, rest @ ..] => (method, values) = (Some(*name), rest),
            ["-n", rest @ ..] => values = rest,
            ["--", rest @ ..] => break values = rest,
            [flag, ..] if flag.starts_with('-') => return None,
            _ => break,
        }
    }
    Some(match (fetch, method, values) {
        ("always_true", None, []) => AclTest::Request(Layer::Address, vec![RequestSet::default()]),
        ("always_false", None, []) => AclTest::Request(Layer::Address, Vec::new()),
        _ if let Some(name) = fetch.strip_prefix("env(") => {
            let name = name.strip_suffix(')').filter(|name| !name.contains(')'))?;
            AclTest::Env(env_test(source.env(name).as_deref(), method, ignore_case, values)?)
        }
        // Routes see unreserved characters decoded.
        ("path,url_dec", _, _)
            if !values.concat().contains([' ', '@', ';', ':', '&', '=', ',', '#']) =>
        {
            text_test("path", method, ignore_case, values)?
        }
        (_, None, [operator @ ("eq" | "gt"), "0"]) if fetch.contains("hdr_cnt(") => {
            let found = text_test(&fetch.replacen("_cnt", "", 1), Some("found"), false, &[])?;
            if *operator == "eq" { AclTest::Not(found.into()) } else { found }
        }
        (_, None, []) if let Some(list) = fetch.strip_prefix("http_auth(") => {
            AclTest::Password(Admitted { list: list.strip_suffix(')')?.to_owned(), groups: None })
        }
        (_, None, _) if let Some(list) = fetch.strip_prefix("http_auth_group(") => {
            let groups = Some(values.iter().map(|name| (*name).to_owned()).collect());
            AclTest::Password(Admitted { list: list.strip_suffix(')')?.to_owned(), groups })
        }
        (_, None, [operator @ ("gt" | "ge"), count]) if fetch.contains("_conn_cur") => {
            AclTest::Connections(fetch.to_owned(), number(count)? + u64::from(*operator == "gt"))
        }
        ("ssl_fc", None, []) => AclTest::IsTls,
        ("req.ssl_hello_type" | "req_ssl_hello_type", None, ["1"] | ["eq", "1"]) => {
            AclTest::IsHello
        }
        ("src", None | Some("ip"), _) => {
            let mut networks =
                values.iter().map(|word| network(word)).collect::<Option<Vec<_>>>()?;
            if networks.iter().any(has_mapped_ipv4) {
                networks.push(Ipv4Net::default().into());
            }
            AclTest::Request(Layer::Address, RequestSet::networks(&networks))
        }
        ("method", None | Some("str"), _)
            if ignore_case || !values.concat().contains(char::is_lowercase) =>
        {
            AclTest::Request(Layer::Http, RequestSet::methods(values))
        }
        ("sc_http_req_rate(0)" | "sc0_http_req_rate", None, ["gt", max]) => {
            AclTest::Exceeds(number(max)?)
        }
        _ => text_test(fetch, method, ignore_case, values)?,
    })
}

/// A switch that is not set is off. A variable that is compared with a text is probably set only in
/// the environment of the service, so its rule needs a decision.
fn env_test(
    value: Option<&str>,
    method: Option<&str>,
    ignore_case: bool,
    wanted: &[&str],
) -> Option<bool> {
    let Some(value) = value else {
        return matches!(method, Some("found" | "bool")).then_some(false);
    };

    match (method.unwrap_or("str"), wanted) {
        ("found", []) => Some(true),
        ("bool", []) => Some(value.parse::<i64>().ok()? != 0),
        ("str", _) if ignore_case => Some(wanted.iter().any(|one| one.eq_ignore_ascii_case(value))),
        ("str", _) => Some(wanted.contains(&value)),
        _ => None,
    }
}

fn text_test(
    fetch: &str,
    method: Option<&str>,
    ignore_case: bool,
    values: &[&str],
) -> Option<AclTest> {
    // Routes see the host without its port anyway.
    let is_host = fetch.to_ascii_lowercase().contains("hdr(host)");
    let without_port = [",field(1,:)", ",word(1,:)", ",host_only"].into_iter().filter(|_| is_host);
    let fetch =
        &*without_port.fold(fetch.to_owned(), |fetch, converter| fetch.replace(converter, ""));

    let lowered =
        fetch.strip_suffix(",lower").filter(|_| !values.concat().contains(char::is_uppercase));
    let fetch = lowered.unwrap_or(fetch);
    let ignore_case = ignore_case || lowered.is_some();
    let (name, argument) =
        fetch.strip_suffix(')').and_then(|call| call.split_once('(')).unwrap_or((fetch, ""));
    let suffixed = name
        .rsplit_once('_')
        .filter(|(_, suffix)| ["beg", "end", "sub", "reg", "dir", "dom"].contains(suffix));
    let (name, suffix) = suffixed.unwrap_or((name, "str"));
    let name = name.strip_prefix("req.").unwrap_or(name);
    let method = method.unwrap_or(suffix);
    let (layer, field) = match name {
        _ if fetch.contains(',') => return None,
        "path" => (Layer::Http, Field::Path),
        "url"
            if method == "beg"
                && values.iter().all(|value| value.starts_with('/') && !value.contains('?')) =>
        {
            (Layer::Http, Field::Path)
        }
        "ssl_sni" | "req_ssl_sni" => (Layer::Hello, Field::Host),
        "ssl_fc_sni" => (Layer::Session, Field::Host),
        _ if argument.is_empty() => return None,
        "hdr" | "fhdr" if argument.eq_ignore_ascii_case("host") => (Layer::Http, Field::Host),
        "hdr" | "fhdr" => (Layer::Http, Field::Header(argument.to_ascii_lowercase())),
        "url_param" | "urlp" => (Layer::Http, Field::Query(argument.to_owned())),
        "cook" => (Layer::Http, Field::Cookie(argument.to_owned())),
        _ => return None,
    };
    let is_list = name == "hdr" && field != Field::Host;
    let set = |pattern| RequestSet {
        lists: is_list.then(|| field.clone()).into_iter().collect(),
        ..RequestSet::text(field.clone(), pattern)
    };
    let patterns = match method {
        "found" if field == Field::Host => vec![Pattern::search(".", false)?],
        "found" => vec![Pattern::around("", "", false)],
        // No index tells such routes apart, so a long list shares them.
        "sub"
            if matches!(field, Field::Header(_))
                && values.len() > VALUES_PER_ROUTE
                && values
                    .iter()
                    .all(|value| regex_syntax::escape(value).len() <= MAX_JOINED_VALUE_BYTES) =>
        {
            let escaped: Vec<_> = values.iter().map(|value| regex_syntax::escape(value)).collect();
            let joined = escaped
                .chunks(VALUES_PER_ROUTE)
                .map(|some| Pattern::search(&some.join("|"), ignore_case));
            joined.collect::<Option<_>>()?
        }
        _ => values
            .iter()
            .map(|value| pattern(&field, method, ignore_case, value))
            .collect::<Option<_>>()?,
    };
    Some(AclTest::Request(layer, patterns.into_iter().map(set).collect()))
}

fn pattern(field: &Field, method: &str, ignore_case: bool, value: &str) -> Option<Pattern> {
    let ignore_case = ignore_case || *field == Field::Host;
    // Routes see hosts without a port, paths in canonical form, and decoded parameters.
    let value = match field {
        Field::Host
            if method == "str"
                && let Some((host, port)) = value.rsplit_once(':')
                && number(port).is_some() =>
        {
            host
        }
        Field::Host
            if method == "reg"
                && let Some(host) = ANY_PORT.iter().find_map(|end| value.strip_suffix(end)) =>
        {
            return pattern(field, method, ignore_case, &format!("{host}$"));
        }
        Field::Host if value.replace("(?:", "").contains(':') => return None,
        Field::Path
            if value.contains("//")
                || value.contains(['%', '<', '>', '"', '`'])
                || !value.is_ascii() =>
        {
            return None;
        }
        Field::Path if method != "reg" && value.contains(['{', '}', '|', '^']) => return None,
        Field::Query(_) if value.contains('%') || (method != "reg" && value.contains('+')) => {
            return None;
        }
        _ => value,
    };
    let between = |ends: &str| {
        let word = regex_syntax::escape(value.trim_matches(|c| ends.contains(c)));
        Pattern::search(&format!("^(?:.*[{ends}])?{word}(?:[{ends}].*)?$"), ignore_case)
    };
    match method {
        "str" => Some(Pattern::exact(value, ignore_case)),
        "beg" => Some(Pattern::around(value, "", ignore_case)),
        "end" => Some(Pattern::around("", value, ignore_case)),
        "sub" => Pattern::search(&regex_syntax::escape(value), ignore_case),
        "reg" => Pattern::search(value, ignore_case),
        "dir" => between("/?"),
        "dom" => between("/?.:"),
        _ => None,
    }
}
