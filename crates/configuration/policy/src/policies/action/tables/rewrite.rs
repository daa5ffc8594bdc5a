//! `rewrite`: changes to the URL that targets get.

use evenkeel_http_filters::{QueryRules, Rewrite, Template};
use evenkeel_types::{Regex, RegexError};

use crate::policies::edit::tables::headers::{template, values};
use evenkeel_schema::prelude::*;

table! {
    /// Changes the URL that targets get, in the order of these keys. Routes, rules and logs see the
    /// URL as the client has sent it.
    REWRITE: RewriteKeys = "listener.NAME.route.rewrite";

    /// Removes these segments from the beginning of the path: with `/v1`, `/v1/users` becomes
    /// `/users`.
    strip_prefix: Text = text("a path such as \"/v1\"", MAX_PATH_BYTES);
    regex: SubTable<RewriteRegexKeys> = one();
    /// Puts this before the path: with `/app`, `/users` becomes `/app/users`.
    add_prefix: Text = text("a path such as \"/app\"", MAX_PATH_BYTES);
    /// The host that targets get. It may contain the variables of `headers`.
    host: Text = text("a host such as \"app.internal\"", 255);
    query: SubTable<RewriteQueryKeys> = one();
}

table! {
    /// Replaces the first match of a regular expression in the path.
    REWRITE_REGEX: RewriteRegexKeys = "listener.NAME.route.rewrite.regex";

    /// The regular expression, such as `^/u/(\\d+)`.
    r#match: Text = text("a regular expression such as \"^/u/(\\\\d+)\"", 1_024).required();
    /// What replaces the match, such as `/users/$1`. It may contain the variables of `headers`.
    to: Text = text("a string such as \"/users/$1\"", MAX_PATH_BYTES).required();
}

table! {
    /// Changes the parameters of the query.
    REWRITE_QUERY: RewriteQueryKeys = "listener.NAME.route.rewrite.query";

    /// These parameters get this value. It may contain the variables of `headers`.
    set: Map = map();
    /// These parameters are removed. `"*"` removes all that the client has sent.
    remove: List = one_or_list(&ValueKind::CustomSyntax { what: "the name of a parameter, such as \"utm_source\"" }, MAX_ENTRIES);
}

pub(crate) fn read(reader: &Reader<'_, RewriteKeys>, regex: Option<&Regex>) -> Rewrite {
    let query = reader.table_or_defaults(REWRITE.query);
    let names = query
        .entries(REWRITE_QUERY.remove)
        .into_iter()
        .filter_map(|item| item.text().map(Into::into));
    Rewrite {
        strip_prefix: prefix(reader, REWRITE.strip_prefix),
        regex: reader.table(REWRITE.regex).and_then(|regex| replacement(&regex)),
        add_prefix: prefix(reader, REWRITE.add_prefix),
        host: reader.text(REWRITE.host).and_then(|_| template(&reader.item(REWRITE.host)?, regex)),
        query: QueryRules {
            set: values(&query, REWRITE_QUERY.set, regex, |_, name| Some(name.into())),
            remove: names.collect(),
        },
    }
}

pub(crate) fn print(rewrite: &Rewrite, out: &mut TableEntries) {
    out.maybe_text(REWRITE.strip_prefix, rewrite.strip_prefix.as_ref());
    if let Some((regex, to)) = &rewrite.regex {
        out.put_table(REWRITE.regex.definition, true, |out| {
            out.text(REWRITE_REGEX.r#match, regex);
            out.text(REWRITE_REGEX.to, to);
        });
    }
    out.maybe_text(REWRITE.add_prefix, rewrite.add_prefix.as_ref());
    out.maybe_text(REWRITE.host, rewrite.host.as_ref());
    out.put_table(REWRITE.query.definition, false, |out| {
        out.pairs(REWRITE_QUERY.set, &rewrite.query.set);
        out.texts(REWRITE_QUERY.remove, &rewrite.query.remove);
    });
}

/// A path without variables, which must be canonical as it is.
pub fn prefix<T: Table>(reader: &Reader<'_, T>, key: Key<T, Text>) -> Option<Box<str>> {
    let text = reader.plain(key)?;
    // Spaces and letters that are not ASCII have only one escaped form.
    let ascii = text.replace(|character: char| character == ' ' || !character.is_ascii(), "_");
    let is_canonical = text.starts_with('/')
        && evenkeel_route::canonical_path(&ascii).is_ok_and(|path| path == ascii);
    if !is_canonical {
        let advice =
            "write it as targets should see it, such as \"/v1\", with special characters as %XX";
        reader.conflict(key, format!("{text:?} is not a path"), advice);
        return None;
    }
    evenkeel_route::canonical_text(text).map(Into::into)
}

fn replacement(reader: &Reader<'_, RewriteRegexKeys>) -> Option<(Regex, Template)> {
    let from = reader.required(REWRITE_REGEX.r#match);
    let to = reader.required(REWRITE_REGEX.to);
    // Check both keys, even if one is missing.
    let (Some(text), Some(_)) = (reader.text(REWRITE_REGEX.r#match), reader.text(REWRITE_REGEX.to))
    else {
        return None;
    };
    let rejected =
        |error: RegexError| from.as_ref().map(|item| item.problem(error.to_string(), None));
    let regex = Regex::anywhere(text)
        .and_then(evenkeel_route::with_path_spellings)
        .map_err(rejected)
        .ok()?;
    let to = template(&to?, Some(&regex))?;
    Some((regex, to))
}
