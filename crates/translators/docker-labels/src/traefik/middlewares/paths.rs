//! The middlewares that change the path.

use evenkeel_config::contribution::{RejectWith, escape_regex, escape_template};
use evenkeel_config::key;

use super::super::options::Options;
use super::super::regexes;
use super::super::terms::{Term, Test};
use super::super::unsupported::Unsupported;
use super::branch::{Branch, PathState};
use super::context::Context;

/// The first prefix that matches is removed, even if it ends within a segment.
pub(super) fn strip_prefix(
    options: &Options<'_>,
    mut branch: Branch,
    cx: &mut Context<'_>,
) -> Result<Vec<Branch>, Unsupported> {
    branch.require_original_path()?;

    let mut all = Vec::new();
    for prefix in options.list("prefixes") {
        if !prefix.starts_with('/') || prefix.contains('%') {
            return Err(Unsupported::Feature(format!("the prefix {prefix:?}")));
        }

        let is_certain = branch.rule.iter().any(|term| {
            !term.is_negated && matches!(&term.test, Test::Prefix(own) if own.starts_with(prefix))
        });
        let mut stripped = if is_certain {
            branch.clone()
        } else {
            branch.split_off(Test::Prefix(prefix.to_owned()))
        };
        strip(&mut stripped, escape_regex(prefix), escape_template(prefix), cx);
        if options.flag("forceslash") {
            stripped.path = PathState::Replaced;
        }

        all.push(stripped);
        if is_certain {
            return Ok(all);
        }
    }

    all.push(branch);
    Ok(all)
}

pub(super) fn strip_regex(
    options: &Options<'_>,
    mut branch: Branch,
    cx: &mut Context<'_>,
) -> Result<Vec<Branch>, Unsupported> {
    branch.require_original_path()?;

    let mut all = Vec::new();
    for regex in options.list("regex") {
        let regex = format!("({})", regexes::for_canonical_path(regexes::compile(regex)?.as_str()));
        let test = Test::Path(format!("~{regex}.*"));
        let mut stripped = branch.split_off(test.clone());

        // Only the first path of a route provides groups.
        stripped.rule.insert(0, Term { test, is_negated: false });
        strip(&mut stripped, regex, "$1".to_owned(), cx);
        all.push(stripped);
    }

    all.push(branch);
    Ok(all)
}

pub(super) fn add_prefix(
    options: &Options<'_>,
    mut branch: Branch,
) -> Result<Vec<Branch>, Unsupported> {
    let prefix = options.required("prefix")?;
    if prefix.ends_with('/') || prefix.contains('%') {
        return Err(Unsupported::Feature(format!("the prefix {prefix:?}")));
    }
    let prefix = format!("/{}", prefix.strip_prefix('/').unwrap_or(prefix));

    let mut all = Vec::new();
    match std::mem::replace(&mut branch.path, PathState::Prefixed) {
        PathState::Prefixed => return Err(Unsupported::feature("a second `addprefix`")),
        // No slash follows the prefix if nothing was left of the path.
        PathState::Stripped(regex) => {
            let mut empty = branch.split_off(Test::Path(format!("~{regex}")));
            rewrite(&mut empty, "^.*", &escape_template(&prefix));
            all.push(empty);
        }
        PathState::Original | PathState::Replaced => {}
    }

    branch.set(key!("rewrite.add_prefix"), prefix);
    all.push(branch);
    Ok(all)
}

pub(super) fn replace(options: &Options<'_>, branch: &mut Branch) -> Result<(), Unsupported> {
    branch.require_original_path()?;
    replace_match(branch, "^.*", &escape_template(options.required("path")?));
    Ok(())
}

pub(super) fn replace_regex(
    options: &Options<'_>,
    mut branch: Branch,
    cx: &mut Context<'_>,
) -> Result<Vec<Branch>, Unsupported> {
    branch.require_original_path()?;
    let text = options.required("regex")?.trim();
    let template =
        regexes::template(options.required("replacement")?.trim(), &regexes::compile(text)?);

    let mut replaced = branch.split_off(Test::Path(regexes::search(text)?));
    let mut all = vec![branch];

    // Traefik replaces every match, and `rewrite.regex` only the first.
    if !regexes::matches_once(text) {
        let mut repeated = replaced.split_off(Test::Path(format!("~(?:.*(?:{text})){{2}}.*")));
        repeated.route = repeated.route.reject(RejectWith::RouteInvalid);
        repeated.has_action = true;
        all.push(repeated);
        cx.effects.differs(&format!("a path in which {text:?} matches twice is rejected"));
    }

    replace_match(&mut replaced, text, &template);
    all.push(replaced);
    Ok(all)
}

/// `prefix` is the template for what `regex` has matched.
fn strip(branch: &mut Branch, regex: String, prefix: String, cx: &mut Context<'_>) {
    if branch.has_guard(key!("forward_auth")) {
        cx.effects.differs("the authentication service also gets `x-forwarded-prefix`");
    }
    rewrite(branch, &format!("^{regex}/?"), "/");
    branch.request.insert("x-forwarded-prefix".to_owned(), prefix);
    branch.path = PathState::Stripped(regex);
}

fn replace_match(branch: &mut Branch, regex: &str, template: &str) {
    rewrite(branch, regex, template);
    branch.request.insert("x-replaced-path".to_owned(), "{path}".to_owned());
    branch.path = PathState::Replaced;
}

fn rewrite(branch: &mut Branch, regex: &str, template: &str) {
    branch.set(key!("rewrite.regex.match"), regexes::with_repeated_slashes(regex));
    branch.set(key!("rewrite.regex.to"), template);
}
