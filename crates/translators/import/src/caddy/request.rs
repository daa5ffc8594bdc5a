//! What the directives so far have made of a request.

use std::collections::{BTreeMap, BTreeSet};

use super::addresses::Address;
use super::placeholders::{self, constant};
use super::uri::{Uri, absolute};
use crate::draft::DraftConfig;
use crate::pattern::Pattern;
use crate::request_set::Field;
use crate::routes::RequestCase;
use crate::statement::{Line, Source, Status};
use crate::table::{HeaderChange, Table};
use crate::values::verbatim;

/// A root without files.
pub(super) const EMPTY_ROOT: &str = "/nonexistent";

/// The site that a request is for.
pub(super) struct SiteContext<'a> {
    pub(super) block: &'a Line,
    pub(super) address: &'a Address,
    pub(super) source: &'a dyn Source,
    pub(super) has_php: bool,
    pub(super) trusts_proxies: bool,
}

pub(super) struct Request<'a> {
    pub(super) case: &'a mut RequestCase,
    pub(super) draft: &'a mut DraftConfig,
    pub(super) site: &'a SiteContext<'a>,
    pub(super) uri: Uri,
    /// The last `path_regexp` that has matched the client's path, with its name.
    pub(super) captures: Option<(String, Pattern)>,
    /// Templates for further placeholders, by their short names.
    pub(super) variables: BTreeMap<String, String>,
    pub(super) guards: Table,
    /// The keys that only matter for a target or a file.
    pub(super) forwarding: Table,
    /// The names of the request headers that are not the client's.
    pub(super) changed_headers: BTreeSet<String>,
    /// Those among them that the service of `forward_auth` must see.
    pub(super) headers_for_auth: BTreeSet<String>,
    pub(super) response_rules: Vec<ResponseRule>,
    /// What this run assumes about the requested file.
    pub(super) file_exists: bool,
    /// Present once a directive has depended on that.
    pub(super) file_test: Option<FileTest>,
}

/// A change of a response header.
#[derive(Clone)]
pub(super) struct ResponseRule {
    pub(super) name: String,
    pub(super) change: HeaderChange,
    /// It runs after the response is there. Otherwise, a target's headers are added to its result.
    pub(super) is_deferred: bool,
    pub(super) line: Line,
}

pub(super) struct FileTest {
    pub(super) root: String,
    pub(super) path: String,
    /// What follows the path in the other candidates, such as `.html` or `/index.php`.
    pub(super) suffixes: Vec<String>,
    pub(super) line: Line,
}

/// What ends a request.
pub(super) enum Action {
    Respond(Table),
    Proxy(Table),
    Files(Table),
    Script(Table),
    /// No directive does, so Caddy sends an empty 200.
    Nothing,
}

/// `Err` ends the request.
pub(super) type Flow<T = ()> = Result<T, Action>;

impl From<Table> for Action {
    fn from(response: Table) -> Self {
        Self::Respond(response)
    }
}

/// Rejects the requests that reach a line.
pub(super) fn unsupported(line: &Line) -> Table {
    Table::closed(line, "this option or value cannot be translated")
}

impl<'a> Request<'a> {
    pub(super) fn new(
        case: &'a mut RequestCase,
        draft: &'a mut DraftConfig,
        site: &'a SiteContext<'a>,
        file_exists: bool,
    ) -> Self {
        case.rewrites.clear();
        Self {
            case,
            draft,
            site,
            uri: Uri::new(),
            captures: None,
            variables: BTreeMap::from([("vars.root".to_owned(), ".".to_owned())]),
            guards: Table::default(),
            forwarding: Table::default(),
            changed_headers: BTreeSet::new(),
            headers_for_auth: BTreeSet::new(),
            response_rules: Vec::new(),
            file_exists,
            file_test: None,
        }
    }

    /// Whether a route sees this field as a matcher would at this point.
    pub(super) fn is_original(&self, field: &Field) -> bool {
        let has_header = |name: &str| {
            let covers = |changed: &String| {
                changed.strip_suffix('*').map_or(changed == name, |start| name.starts_with(start))
            };
            !self.changed_headers.iter().any(covers)
        };

        match field {
            Field::Path => true,
            Field::Query(_) | Field::QueryString => self.uri.has_original_query(),
            Field::Host => has_header("host"),
            Field::Cookie(_) => has_header("cookie"),
            Field::Header(name) => has_header(name),
        }
    }

    /// The absolute path of `own`, or else of the folder that `root` has set.
    pub(super) fn root(&mut self, own: Option<&str>, line: &Line) -> Option<String> {
        let folder = self.constant(own.unwrap_or("{vars.root}"), line)?;
        if !folder.starts_with('/') {
            line.note(
                Status::Changed,
                "the root starts at the Caddyfile's folder, and not at Caddy's working directory",
            );
        }
        Some(self.site.source.absolute(&folder).trim_end_matches("/.").replace("/./", "/"))
    }

    /// Whether one of the candidates exists, which `{file_match.relative}` then names. A file that the
    /// configuration names is taken to exist.
    pub(super) fn try_files(
        &mut self,
        candidates: &[impl AsRef<str>],
        root: Option<&str>,
        line: &Line,
    ) -> Option<bool> {
        let root = self.root(root, line)?;
        if root == EMPTY_ROOT {
            return Some(false);
        }

        let path = self.uri.path.clone();
        let mut suffixes = Vec::new();
        let mut fallback = None;
        for candidate in candidates {
            let candidate = absolute(&self.expand(candidate.as_ref(), line)?);
            match candidate.strip_prefix(&path) {
                _ if fallback.is_some() => return None,
                Some(suffix) => suffixes.push(
                    constant(suffix.trim_end_matches("{query}"))
                        .filter(|_| !suffix.contains(['?', '*']))?,
                ),
                None => fallback = Some(candidate),
            }
        }

        // Without the requested file, the fallback is a switch, such as a maintenance page.
        if !suffixes.contains(&String::new()) {
            return None;
        }
        let exists = self.uri.names_file()
            || self.assume_file(FileTest {
                root,
                path: path.clone(),
                suffixes,
                line: line.clone(),
            })?;

        let Some(found) = (if exists { Some(path) } else { fallback }) else { return Some(false) };
        self.variables.insert("file_match.relative".to_owned(), found);
        Some(true)
    }

    /// A route can depend on one file.
    fn assume_file(&mut self, test: FileTest) -> Option<bool> {
        match &mut self.file_test {
            Some(known) if (&known.root, &known.path) != (&test.root, &test.path) => return None,
            Some(known) => known.suffixes.extend(test.suffixes),
            None => self.file_test = Some(test),
        }
        Some(self.file_exists)
    }

    /// A text that is the same for all requests.
    pub(super) fn constant(&mut self, text: &str, line: &Line) -> Option<String> {
        let mut template = self.expand(text, line)?;
        if self.site.address.is_exact() {
            template = template.replace("{host}", &self.site.address.host);
        }
        constant(&template)
    }

    /// A template for a key of the route.
    pub(super) fn template(&mut self, text: &str, line: &Line) -> Option<String> {
        let template = self
            .expand(text, line)
            .filter(|template| !template.contains("&{query}") && !template.contains("?{query}"))?;
        self.uri.for_route(&template, self.case)
    }

    /// The same for the value of a header.
    pub(super) fn header_template(&mut self, text: &str, line: &Line) -> Option<String> {
        let mut value = text.to_owned();

        for (name, _) in text.split('{').skip(1).filter_map(|part| part.split_once('}')) {
            if placeholders::is_unknown_word(name) && !self.variables.contains_key(name) {
                let why = format!("Caddy has no placeholder {{{name}}}, so it is sent as text");
                line.note(Status::Changed, &why);
                value = value.replace(&format!("{{{name}}}"), &format!(r"\{{{name}\}}"));
            }
        }
        self.template(&value, line)
    }

    /// A template for [`Uri`].
    pub(super) fn expand(&mut self, text: &str, line: &Line) -> Option<String> {
        let ends_with_query = text.ends_with("query}") && !text.contains('&');

        placeholders::expand(text, |name, template| {
            // Our variable includes the question mark.
            if matches!(name, "query" | "orig_query") {
                template.ends_with(['?', '&']).then_some(())?;
                if ends_with_query {
                    template.pop();
                }
            }
            template.push_str(&self.placeholder(name, line)?);
            Some(())
        })
    }

    fn placeholder(&mut self, name: &str, line: &Line) -> Option<String> {
        let has_query = self.uri.has_original_query();
        let has_host = self.is_original(&Field::Host);
        if name.starts_with("remote") && self.site.trusts_proxies {
            line.note(Status::Changed, "behind a trusted proxy, this is its client's address");
        }

        let fixed = match name {
            "path" => &self.uri.path,
            "uri" if has_query => return Some(format!("{}{{query}}", self.uri.path)),
            "query" | "?query" if has_query => "{query}",
            "orig_query" | "orig_?query" => "{query}",
            "orig_path" => "{path}",
            "orig_uri" => "{path}{query}",
            "host" if has_host => "{host}",
            "hostport" if has_host => "{header:host}",
            "method" | "orig_method" => "{method}",
            "scheme" => self.site.address.scheme(),
            "remote_host" | "client_ip" => "{client_ip}",
            "remote_port" => "{client_port}",
            "remote" => "{client_ip}:{client_port}",
            "uuid" => "{new_request_id}",
            "tls.server_name" => "{tls_server_name}",
            "port" | "local.port" => {
                line.note(Status::Changed, "the port is always that of the listener");
                return Some(self.site.address.port.to_string());
            }
            _ => {
                return self
                    .variables
                    .get(name)
                    .cloned()
                    .or_else(|| self.indexed_placeholder(name, line));
            }
        };
        Some(fixed.to_owned())
    }

    fn indexed_placeholder(&mut self, name: &str, line: &Line) -> Option<String> {
        match name.strip_prefix("host.").unwrap_or(name).split_once('.')? {
            ("env", variable) => {
                line.note(Status::Changed, "the variable keeps the value that it has now");
                self.site.source.env(variable).as_deref().map(verbatim)
            }
            ("header", name) => {
                let name = name.to_ascii_lowercase();
                self.is_original(&Field::Header(name.clone())).then(|| format!("{{header:{name}}}"))
            }
            ("labels", index) => {
                let label = self.site.address.host.rsplit('.').nth(index.parse().ok()?)?;
                (!matches!(label, "" | "*")).then(|| label.to_owned())
            }
            ("re", group) => {
                let (own, paths) = self.captures.as_ref()?;
                let group = group.strip_prefix(&format!("{own}.")).unwrap_or(group);
                let number = group
                    .parse()
                    .ok()
                    .or_else(|| paths.group_index(group))
                    .filter(|number| *number > 0)?;
                (self.uri.groups.get_or_insert_with(|| paths.clone()) == paths)
                    .then(|| format!("${{{number}}}"))
            }
            _ => None,
        }
    }
}
