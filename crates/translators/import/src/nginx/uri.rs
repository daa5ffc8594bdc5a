//! The URI of a request after `rewrite` or `try_files` has changed it.

use crate::pattern::Pattern;
use crate::statement::Line;
use crate::table::{RuleResult, Table};
use crate::values::replacement;

#[derive(Clone)]
pub(super) struct NewUri {
    /// The expression for the client's path whose groups the templates use.
    pub(super) groups: Pattern,
    /// A template.
    pub(super) path: String,
    /// A template for what precedes the client's query.
    pub(super) query: String,
    pub(super) drops_query: bool,
    pub(super) line: Line,
}

impl NewUri {
    /// The path, if it is the same for all requests.
    pub(super) fn fixed_path(&self) -> Option<&str> {
        Some(&*self.path).filter(|path| !path.contains(['$', '{', '}']))
    }

    pub(super) fn write_path(&self, route: &mut Table) {
        route.cite(&self.line);
        if self.path != "{path}" {
            let rewrite = replacement(&format!("^{}$", self.groups.with_groups()), &self.path);
            route.set(key!("rewrite.regex"), rewrite, &self.line);
        }
    }

    pub(super) fn write_query(&self, route: &mut Table) -> RuleResult {
        let mut pairs = self.query.split('&').filter(|pair| !pair.is_empty());
        pairs.try_for_each(|pair| route.set_parameter(pair, &self.line))
    }
}

/// The parts of an expanded URI.
pub(super) struct UriParts {
    pub(super) path: String,
    /// Without the client's.
    pub(super) query: String,
    pub(super) names_client_query: bool,
}

impl UriParts {
    pub(super) fn new(expanded: &str) -> Self {
        let expanded = expanded.replace("${query_string}", "${args}");
        let expanded = expanded.replace(
            "${is_args}${args}",
            if expanded.contains('?') { "&${args}" } else { "?${args}" },
        );
        let (path, query) = expanded.split_once('?').unwrap_or((&expanded, ""));

        let pairs = query.trim_end_matches('?').split('&');
        let own: Vec<_> = pairs.filter(|pair| !matches!(*pair, "" | "${args}")).collect();
        Self {
            path: path
                .strip_suffix("${request_uri}")
                .map_or(path.to_owned(), |head| format!("{head}${{uri}}")),
            query: own.join("&"),
            names_client_query: query.contains("${args}") || path.ends_with("${request_uri}"),
        }
    }
}
