//! A sandboxed copy for a comparison. It serves plain HTTP, and has only the directives listed here, so
//! that it reaches no real server, CA, document or log.

use std::collections::BTreeMap;

use super::addresses::Address;
use super::listeners::binds;
use super::options::GlobalOptions;
use super::order::DirectiveOrder;
use super::request::EMPTY_ROOT;
use super::syntax::{arguments, sites};
use crate::comparison::{Aspect, Invocation, Sandbox, SandboxedConfig};
use crate::pattern::Pattern;
use crate::statement::{Error, Line, Statement, flattened};

const GLOBAL_OPTIONS: [&str; 3] = ["admin off", "persist_config off", "auto_https off"];

const ALLOWED_DIRECTIVES: &str = "@*, header, request_header, redir, rewrite, uri, method, try_files, basic_auth, basicauth, \
    respond, error, abort, vars, map";
const ALLOWED_PROXY_OPTIONS: &str = "header_up, header_down, rewrite, method, uri, copy_headers";

/// Directives that the copy lacks, and how a report names them.
const OMITTED: [(&str, &str); 5] = [
    ("file_server", "files"),
    ("php_fastcgi, transport fastcgi", "scripts"),
    ("handle_errors, handle_response", "error handlers"),
    ("metrics", "metrics"),
    ("trusted_proxies", "trusted proxies"),
];

pub(crate) fn sandboxed_copy(
    lines: &[Line],
    to: &mut Sandbox<'_>,
) -> Result<SandboxedConfig, Error> {
    for line in flattened(lines) {
        to.omitted
            .extend(OMITTED.iter().filter(|(phrases, _)| line.is(phrases)).map(|(_, what)| *what));
    }

    let options = GlobalOptions::new(lines);
    let is_standard = |line: &&Line| {
        DirectiveOrder::is_standard(line.word(1))
            && line.rest(3).into_iter().all(DirectiveOrder::is_standard)
    };
    let orders = options.all("order").into_iter().filter(is_standard).cloned();
    let mut global: Vec<_> = GLOBAL_OPTIONS.map(added).into_iter().chain(orders).collect();

    let mut copy = Vec::new();
    let mut ip = String::new();
    let mut takes_any_host = BTreeMap::new();
    let mut copier = Copier { to, routes: Vec::new() };
    for site in sites(lines) {
        let mut addresses = Vec::new();
        for Address { host, port, is_tls } in Address::all(site, &options)? {
            let moved = copier.to.listener(&binds(site, port, &options).join(" "), site)?;
            let (moved_ip, port) = moved.rsplit_once(':').unwrap_or_default();
            addresses.push(format!("http://{host}:{port}"));
            // All listeners have the same IP address.
            moved_ip.clone_into(&mut ip);
            *takes_any_host.entry(port.to_owned()).or_default() |= host.is_empty();

            copier.to.omitted.extend(is_tls.then_some("TLS, and the redirect to it"));
            if let Some(parent) = host.strip_prefix('*') {
                copier.to.omitted.insert("hosts several labels below a wildcard");
                copier.to.omitted_hosts.extend(Pattern::search(
                    &format!(r"\.[^.]+{}$", regex_syntax::escape(parent)),
                    false,
                ));
            }
        }

        let directives =
            [vec![added(&format!("root * {EMPTY_ROOT}"))], copier.directives(site)?].concat();
        copy.push(Statement::new(&site.location, &addresses, Some(directives)));
    }

    // For an unknown host, Caddy would send an empty 200.
    for (port, _) in takes_any_host.iter().filter(|(_, is_taken): &(_, &bool)| !**is_taken) {
        copy.push(block(&format!("http://:{port}"), vec![added("respond 404")]));
    }

    global.push(added(&format!("default_bind {ip}")));
    copy.insert(0, block("", global));

    let mut text = String::new();
    write(&[&copy[..1], &copier.routes, &copy[1..]].concat(), &mut text);
    let arguments =
        ["run", "--adapter", "caddyfile", "--config", "{file}"].map(str::to_owned).into();
    Ok((copy, vec![Invocation { arguments, text, module: None }]))
}

struct Copier<'s, 'a> {
    to: &'s mut Sandbox<'a>,
    /// A named route for each `invoke`.
    routes: Vec<Line>,
}

impl Copier<'_, '_> {
    fn directives(&mut self, outer: &Line) -> Result<Vec<Line>, Error> {
        let mut copy = Vec::new();

        for line in outer.children() {
            let matcher = arguments(line).0.unwrap_or("*");
            let with = |words: &[&str], inner| Statement::new(&line.location, words, inner);

            copy.push(match line.word(0) {
                "handle" | "handle_path" | "route" => {
                    with(&line.words(), Some(self.directives(line)?))
                }
                "invoke" => {
                    let inner = self.directives(line)?;
                    let name = self.routes.len().to_string();
                    self.routes.push(block(&format!("&({name})"), inner.clone()));
                    with(&["invoke", matcher, &name], Some(inner))
                }
                // The copy has no files, so these respond with 404.
                "file_server" | "php_fastcgi" | "metrics" => with(
                    &["file_server", matcher],
                    Some(line.all("pass_thru").into_iter().cloned().collect()),
                ),
                "reverse_proxy" | "forward_auth" => self.proxy(matcher, line)?,
                _ if line.is(ALLOWED_DIRECTIVES) && !line.is("vars root, vars * root") => {
                    self.rule(line)
                }
                _ => continue,
            });
        }
        Ok(copy)
    }

    fn proxy(&mut self, matcher: &str, line: &Line) -> Result<Line, Error> {
        let more = line.all("to, dynamic").into_iter().flat_map(|to| to.rest(1));
        let name = arguments(line).1.into_iter().chain(more).collect::<Vec<_>>().join(" ");
        let address = self.to.target(&name, line)?.to_string();

        // Otherwise, Caddy asks for gzip on its own.
        let mut transport = vec![added("compression off")];
        let own = line.all("transport").into_iter().flat_map(|block| block.children());
        if name.starts_with("https://") || own.clone().any(|option| option.is("tls*")) {
            transport.extend(["tls_insecure_skip_verify", "versions 1.1"].map(added));
        }

        let mut options: Vec<_> =
            line.all(ALLOWED_PROXY_OPTIONS).into_iter().map(|option| self.rule(option)).collect();
        if self.to.aspect == Some(Aspect::Affinity)
            && let Some(policy) = line.all("lb_policy").pop()
            && !policy.is("* weighted_round_robin")
        {
            options.push(added(&format!("to {}", self.to.target(&name, line)?)));
            options.push(policy.clone());
        }
        options.push(block("transport http", transport));
        Ok(Statement::new(&line.location, &[line.word(0), matcher, &address], Some(options)))
    }

    /// Moves the networks of matchers, and removes their roots.
    fn rule(&mut self, line: &Line) -> Line {
        let fields = arguments(line)
            .1
            .into_iter()
            .take(1)
            .chain(line.children().iter().map(|inner| inner.word(0)));
        let fields =
            fields.map(|name| name.trim_matches(['+', '-', '>', ':']).to_ascii_lowercase());
        let fields = fields.filter(|name| !name.contains(['*', '?']) && name != "alt-svc");
        if line.is("header, header_down") {
            self.to.response_headers.extend(fields);
        } else if line.is("request_header, header_up") {
            self.to.request_headers.extend(fields);
        }

        let has_networks =
            line.words().iter().any(|word| matches!(*word, "remote_ip" | "client_ip"));
        let moved = |word: &str| {
            has_networks
                .then(|| self.to.network(word))
                .flatten()
                .map_or(word.to_owned(), |net| net.to_string())
        };
        let words: Vec<_> = line.words().into_iter().map(moved).collect();

        let is_kept = |inner: &&Line| line.is("basic*") || !inner.is("root");
        let inner = line
            .block
            .as_ref()
            .map(|inner| inner.iter().filter(is_kept).map(|inner| self.rule(inner)).collect());
        Statement::new(&line.location, &words, inner)
    }
}

pub(crate) fn added(text: &str) -> Line {
    Statement::new("--prove", &Vec::from_iter(text.split_whitespace()), None)
}

pub(crate) fn block(head: &str, inner: Vec<Line>) -> Line {
    Statement::new("--prove", &Vec::from_iter(head.split_whitespace()), Some(inner))
}

pub(crate) fn write(lines: &[Line], out: &mut String) {
    for line in lines {
        for word in line.words() {
            let needs_quotes = matches!(word, "" | "{" | "}" | "{}")
                || word.contains(|c: char| c.is_whitespace() || "\"`#<\\".contains(c));
            out.push_str(&match needs_quotes {
                true if word.contains('`') => format!("\"{}\" ", word.replace('"', "\\\"")),
                true => format!("`{word}` "),
                false => format!("{word} "),
            });
        }

        if line.block.is_some() && !line.is("invoke") {
            out.push_str("{\n");
            write(line.children(), out);
            out.push('}');
        }
        out.push('\n');
    }
}
