//! Snippets: some directives of one block, as the annotations of ingress-nginx have them.

use ipnet::IpNet;

use super::directives::REMARKS;
use super::syntax;
use crate::networks::{AccessRules, network};
use crate::pattern::path_regex;
use crate::statement::{Error, IncludeReader, Line, Source, Status};

/// They restrict no access, but are translated only in a whole configuration.
const SETTINGS: &str = "client_body_timeout, client_header_buffer_size, client_header_timeout, default_type, expires, \
    grpc_read_timeout, grpc_send_timeout, gzip, gzip_min_length, gzip_types, keepalive_timeout, large_client_header_buffers, \
    proxy_buffer_size, proxy_buffering, proxy_connect_timeout, proxy_cookie_*, proxy_read_timeout, proxy_redirect, \
    proxy_request_buffering, proxy_send_timeout, send_timeout";

/// What targets get anyway, in lower case.
const USUAL_HEADERS: [(&str, &str); 6] = [
    ("connection", "upgrade $connection_upgrade $http_connection"),
    ("host", "$host $http_host"),
    ("upgrade", "$http_upgrade"),
    ("x-forwarded-for", "$proxy_add_x_forwarded_for $remote_addr"),
    ("x-forwarded-host", "$host $http_host"),
    ("x-forwarded-proto", "$scheme"),
];

/// Directives that only change headers, deny clients or respond.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Snippet {
    /// In the order of their directives.
    pub headers: Vec<SnippetHeader>,
    /// The clients that `allow` and `deny` admit; `None` without such rules.
    pub admitted: Option<Vec<IpNet>>,
    /// Its first `return`.
    pub response: Option<SnippetResponse>,
    /// The size in `client_max_body_size`, as it is written.
    pub max_body_size: Option<String>,
    /// These have no locations themselves.
    pub locations: Vec<SnippetLocation>,
    /// A sentence for each harmless directive that is not translated.
    pub notes: Vec<String>,
}

/// A rule for a header.
#[derive(Debug, PartialEq, Eq)]
pub struct SnippetHeader {
    /// What happens to it.
    pub change: HeaderChange,
    /// In lower case.
    pub name: String,
    /// A template; an empty one removes the header.
    pub value: String,
}

/// The kinds of rules for headers, in the order in which they apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeaderChange {
    /// In the request: `more_set_input_headers` and `more_clear_input_headers`.
    SetReceived,
    /// In the request: `proxy_set_header`.
    SetProxied,
    /// In the response: `more_set_headers`, `more_clear_headers` and `proxy_hide_header`.
    Set,
    /// `add_header` with `always`.
    Add,
    /// `add_header`.
    AddOnSuccess,
}

/// A `return`, with its status.
#[derive(Debug, PartialEq, Eq)]
pub enum SnippetResponse {
    /// With the template of its location.
    Redirect(u16, String),
    /// With its body.
    Fixed(u16, String),
}

/// A `location`.
#[derive(Debug, PartialEq, Eq)]
pub struct SnippetLocation {
    /// Its requests.
    pub path: LocationPath,
    /// Its directives.
    pub content: Snippet,
}

/// The paths of a `location`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocationPath {
    /// Only this one.
    Exact(String),
    /// Those that begin like this.
    Prefix(String),
    /// A regular expression of ours for the whole path.
    Regex(String),
}

/// Turns a text with variables into one of our templates, if all of them are known.
type Templates<'t> = &'t dyn Fn(&str) -> Option<String>;

impl Snippet {
    /// `name` is for messages. No file is included.
    ///
    /// # Errors
    /// The first directive that is not translated and may restrict access.
    pub fn read(name: &str, text: &str, templates: Templates<'_>) -> Result<Self, Error> {
        let mut reader = IncludeReader::new(&NoFiles);
        let read = syntax::read(&mut reader, name, text, |_| false);
        let lines = reader.finish(read)?;
        Self::of_block(&lines, templates)
    }

    /// Whether it may keep requests from their target.
    pub fn is_guard(&self) -> bool {
        self.admitted.is_some() || self.response.is_some() || !self.locations.is_empty()
    }

    fn of_block(lines: &[Line], templates: Templates<'_>) -> Result<Self, Error> {
        let mut snippet = Self::default();
        let mut access = None;
        for line in lines {
            let untranslated = || line.error(&format!("this `{}` is not translated", line.word(0)));
            if line.block.is_none() {
                snippet.add(line, &mut access, templates).ok_or_else(untranslated)?;
                continue;
            }

            let path = location_path(line).ok_or_else(untranslated)?;
            let mut content = Self::of_block(line.children(), templates)?;
            if !content.locations.is_empty() {
                return Err(untranslated());
            }
            snippet.notes.append(&mut content.notes);
            snippet.locations.push(SnippetLocation { path, content });
        }

        snippet.admitted = access.as_ref().map(AccessRules::admitted);
        Ok(snippet)
    }

    fn add(
        &mut self,
        line: &Line,
        access: &mut Option<AccessRules>,
        templates: Templates<'_>,
    ) -> Option<()> {
        let more = if line.word(0).contains("_input_") {
            HeaderChange::SetReceived
        } else {
            HeaderChange::Set
        };
        match line.words()[..] {
            [rule @ ("allow" | "deny"), clients] => {
                let networks = if clients == "all" { None } else { Some(vec![network(clients)?]) };
                access.get_or_insert_default().push(rule == "allow", networks.as_deref(), line);
            }
            ["client_max_body_size", size] => self.max_body_size = Some(size.to_owned()),
            ["return", ref words @ ..] => {
                self.response.get_or_insert(response(words, templates)?);
            }
            ["proxy_set_header" | "grpc_set_header", name, value] => {
                if !is_usual(name, value) {
                    self.add_header(HeaderChange::SetProxied, name, templates(value)?)?;
                }
            }
            ["add_header", name, value] => {
                self.add_header(HeaderChange::AddOnSuccess, name, templates(value)?)?;
            }
            ["add_header", name, value, "always"] => {
                self.add_header(HeaderChange::Add, name, templates(value)?)?;
            }
            ["proxy_hide_header", name] => {
                // It hides only the target's value, so any other rule for the header wins.
                self.add_header(HeaderChange::Set, name, String::new())?;
                self.headers.rotate_right(1);
            }
            ["more_clear_headers" | "more_clear_input_headers", ref names @ ..] => {
                for name in names {
                    self.add_header(more, name.trim_end_matches([':', ' ']), String::new())?;
                }
            }
            ["more_set_headers" | "more_set_input_headers", ref fields @ ..] => {
                for field in fields {
                    let (name, value) = field.split_once(':').unwrap_or((field, ""));
                    self.add_header(more, name.trim(), templates(value.trim())?)?;
                }
            }
            _ => self.skip(line)?,
        }
        Some(())
    }

    fn add_header(&mut self, change: HeaderChange, name: &str, value: String) -> Option<()> {
        // A word such as `-s` is an option.
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_*".contains(c));
        if !is_name || name.starts_with('-') {
            return None;
        }

        let name = name.to_ascii_lowercase();
        let earlier = self.headers.iter_mut().find(|one| one.change == change && one.name == name);
        match earlier.filter(|_| change >= HeaderChange::Add) {
            // Only cookies cannot be joined into a list (RFC 9110 §5.3).
            Some(_) if name == "set-cookie" => return None,
            Some(earlier) => earlier.value.extend([", ", &value]),
            None => self.headers.push(SnippetHeader { change, name, value }),
        }
        Some(())
    }

    /// `None` unless the directive is harmless.
    fn skip(&mut self, line: &Line) -> Option<()> {
        let status = if line.is(SETTINGS) { Status::Missing } else { line.remark(REMARKS)? };
        match status {
            Status::Closed | Status::Required => return None,
            Status::Missing | Status::Changed => {
                self.notes.push(line.error(&format!("`{}` is ignored", line.word(0))).to_string());
            }
            Status::Unneeded => {}
        }
        Some(())
    }
}

fn is_usual(name: &str, value: &str) -> bool {
    USUAL_HEADERS.iter().any(|(usual, values)| {
        usual.eq_ignore_ascii_case(name)
            && values.split(' ').any(|one| one.eq_ignore_ascii_case(value))
    })
}

fn response(words: &[&str], templates: Templates<'_>) -> Option<SnippetResponse> {
    Some(match *words {
        [url] if url.contains("://") => SnippetResponse::Redirect(302, templates(url)?),
        [status @ ("301" | "302" | "303" | "307" | "308"), url] => {
            SnippetResponse::Redirect(status.parse().ok()?, templates(url)?)
        }
        [status] => SnippetResponse::Fixed(status.parse().ok()?, String::new()),
        [status, body] if !body.contains('$') => {
            SnippetResponse::Fixed(status.parse().ok()?, body.to_owned())
        }
        _ => return None,
    })
}

fn location_path(line: &Line) -> Option<LocationPath> {
    // Other characters have several spellings.
    let is_plain = |path: &str| {
        path.starts_with('/')
            && path.chars().all(|c| c.is_ascii_alphanumeric() || "/-._~".contains(c))
    };
    Some(match line.words()[..] {
        ["location", "=", path] if is_plain(path) => LocationPath::Exact(path.to_owned()),
        ["location", "^~", path] | ["location", path] if is_plain(path) => {
            LocationPath::Prefix(path.to_owned())
        }
        ["location", kind @ ("~" | "~*"), regex] => {
            LocationPath::Regex(path_regex(regex, kind == "~*")?.regex())
        }
        _ => return None,
    })
}

struct NoFiles;

impl Source for NoFiles {
    fn files(&self, _: &str) -> Result<Vec<(String, String)>, Box<dyn std::error::Error>> {
        Err("a snippet cannot include files".into())
    }

    fn absolute(&self, path: &str) -> String {
        path.to_owned()
    }

    fn is_folder(&self, _: &str) -> bool {
        false
    }

    fn env(&self, _: &str) -> Option<String> {
        None
    }
}
