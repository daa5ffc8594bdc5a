//! Reads the access rules of one `.htaccess`.

use std::collections::BTreeMap;

use super::conditions::Conditions;
use super::names::{HtaccessPath, Pattern, Subject, has_flag, regex_of_glob};

/// What an `.htaccess` keeps from clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protects {
    /// The files that match a pattern.
    NamedFiles,
    Scripts,
    /// Everything but the files that it allows by name.
    MostFiles,
    Everything,
}

/// The access rules in an `.htaccess`.
#[derive(Debug, Default)]
pub struct Htaccess {
    protects: Option<Protects>,
    /// It opens its folder again.
    grants_all: bool,
    allowed_names: Vec<(LineNumber, Pattern)>,
    denials: Vec<Denial>,
    /// The files that a `RewriteRule` with `[L]` keeps from all later ones.
    passed_files: Vec<Conditions>,
    /// It has directives of `mod_rewrite`.
    has_rewrites: bool,
    /// `RewriteOptions` may join its rules with those of other folders.
    shares_rewrites: bool,
}

/// What the `.htaccess` files between a file and a folder above it have decided.
#[derive(Debug, Default)]
pub struct NearerRules {
    /// Only rules for some files still count.
    is_opened: bool,
    /// They take the place of the `RewriteRule` lines further up.
    replaces_rewrites: bool,
}

/// A rule that denies some files.
#[derive(Debug)]
struct Denial {
    line: LineNumber,
    files: Conditions,
    /// For a `RewriteRule`, how many of [`Htaccess::passed_files`] are exempt from it.
    exemptions: Option<usize>,
}

/// Where a rule stands. Of two sections for the same file, Apache obeys the later one.
type LineNumber = usize;

/// A grant does not lift the rules of `mod_rewrite` and `mod_alias`, wherever it stands.
const AFTER_ALL_GRANTS: LineNumber = LineNumber::MAX;

impl Htaccess {
    /// Whether it denies access to this file or folder; `None` if it leaves that to the folder above, which
    /// gets the same `nearer`.
    pub fn decide(
        &self,
        path: HtaccessPath<'_>,
        is_script: bool,
        nearer: &mut NearerRules,
    ) -> Option<bool> {
        let grants = self.allowed_names.iter().filter(|(_, own)| own.selects_in_any_case(path));
        let last_grant = grants.map(|(line, _)| *line).max();
        let skips_rewrites = nearer.replaces_rewrites && !self.shares_rewrites;
        let is_denied = |denial: &Denial| {
            let mut exempt = self.passed_files.iter().take(denial.exemptions.unwrap_or(0));
            !(skips_rewrites && denial.exemptions.is_some())
                && Some(denial.line) > last_grant
                && denial.files.hold_for(path, is_script)
                && !exempt.any(|files| files.hold_for(path, false))
        };

        let decision = match self.protects.filter(|_| !nearer.is_opened) {
            Some(Protects::Everything) => Some(true),
            Some(Protects::Scripts) if is_script => Some(true),
            _ if self.denials.iter().any(is_denied) => Some(true),
            _ if last_grant.is_some() => Some(false),
            Some(Protects::MostFiles) => Some(true),
            _ => None,
        };
        nearer.is_opened |= self.grants_all;
        nearer.replaces_rewrites |= self.has_rewrites && !self.shares_rewrites;
        decision
    }

    fn denies(&self, path: HtaccessPath<'_>, is_script: bool) -> Option<bool> {
        self.decide(path, is_script, &mut NearerRules::default())
    }

    /// What it keeps from clients. Rules that deny only some files do not count.
    pub(super) fn protects(&self) -> Option<Protects> {
        if self.protects != Some(Protects::NamedFiles) {
            return self.protects;
        }

        let path = HtaccessPath { url: "/file.php", in_folder: "file.php" };
        (self.denies(path, true) == Some(true)).then_some(Protects::Scripts)
    }
}

/// An open section, such as `<Files>`.
#[derive(Clone, Copy)]
struct Section {
    /// What it narrows its lines to; `None` for other methods or clients.
    scope: Option<Protects>,
    /// Its lines apply only to some requests, so they open nothing.
    is_conditional: bool,
    /// It only requires `mod_rewrite`.
    is_for_rewrites: bool,
}

/// The directives for one scope that depend on each other.
#[derive(Default)]
struct Directives {
    /// The last line of their section for files.
    last_line: LineNumber,
    /// `Order allow,deny`
    denies_by_default: bool,
    denies_all: bool,
    allows_all: bool,
    satisfies_any: bool,
    /// A `Require` that not every client meets.
    has_requirement: bool,
}

impl Htaccess {
    /// Understands the usual ways to close a folder in Apache 2.2 and 2.4.
    pub fn parse(text: &str) -> Self {
        let mut parser = Parser::default();
        for line in text.lines() {
            let line = line.replace(['"', '\'', '>'], " ");
            parser.line += 1;
            parser.read(&line.split_whitespace().collect::<Vec<_>>());
        }

        for ((scope, names), directives) in std::mem::take(&mut parser.groups) {
            if directives.closes() {
                let files = Conditions::default().and(names.as_deref().map(name_pattern));
                parser.close(scope, Denial { line: directives.last_line, files, exemptions: None });
            }
        }

        let Parser { found, rules, .. } = parser;
        let has_exception = !rules.allowed_names.is_empty();
        Self {
            protects: if has_exception { found.min(Some(Protects::MostFiles)) } else { found },
            ..rules
        }
    }
}

#[derive(Default)]
struct Parser {
    rules: Htaccess,
    line: LineNumber,
    /// What the directives protect that depend on no others.
    found: Option<Protects>,
    /// The other directives, by their scope and by the names of their section for files.
    groups: BTreeMap<(Option<Protects>, Option<String>), Directives>,
    sections: Vec<Section>,
    /// The names that the open `<Files>` or `<FilesMatch>` is for.
    names: Option<String>,
    /// The conditions of the next `RewriteRule`.
    conditions: Conditions,
    /// An earlier `RewriteRule` has `[S]` or `[C]`.
    may_skip_rules: bool,
    /// The variables that `SetEnvIf` derives from `Referer`, against links from other sites.
    of_referer: Vec<String>,
}

impl Parser {
    /// Directives and keywords may be in any case, but patterns tell the cases apart.
    fn read(&mut self, written: &[&str]) {
        let scopes = self.sections.iter().map(|section| section.scope);
        let scope = scopes.min().unwrap_or(Some(Protects::Everything));
        let line = written.join(" ").to_ascii_lowercase();
        let words: &[&str] = &line.split_whitespace().collect::<Vec<_>>();

        self.rules.has_rewrites |= line.starts_with("rewrite");
        self.rules.shares_rewrites |=
            line.starts_with("rewriteoptions") && line.contains("inherit");

        match *words {
            [end, ..] if end.starts_with("</") => {
                self.sections.pop();
                if end.starts_with("</files") {
                    self.names = None;
                }
            }
            ["<files" | "<filesmatch", _, ..] => {
                let has_tilde = words[1] == "~";
                let text = written[1 + usize::from(has_tilde)..].join(" ");
                let is_regex = words[0] == "<filesmatch" || has_tilde;
                let regex = if is_regex { text } else { regex_of_glob(&text) };

                let is_for_all = name_pattern(&regex).selects_all();
                let scope = if is_for_all { Protects::Everything } else { Protects::NamedFiles };
                self.sections.push(Section {
                    scope: Some(scope),
                    is_conditional: false,
                    is_for_rewrites: false,
                });
                self.names = Some(regex);
            }
            [begin, ..] if begin.starts_with('<') => self.sections.push(Section::of(words)),
            ["setenvif" | "setenvifnocase", "referer", .., variable] => {
                self.of_referer.extend(variable.split('=').next().map(str::to_owned));
            }
            ["php_flag" | "php_admin_flag", "engine", "off" | "0"] => {
                self.found = self.found.max(Some(Protects::Scripts));
            }
            ["redirectmatch", "403" | "404", _] => {
                let pattern = Pattern::new(Subject::Url, written[2]);
                self.forbid(scope, Conditions::default().and(Some(pattern)), None);
            }
            ["rewritecond", ..] => self.conditions.add(&written[1..]),
            ["rewriterule", ..] => self.read_rewrite_rule(&written[1..], scope),
            _ => self.read_access_rule(words, scope),
        }
    }

    fn read_rewrite_rule(&mut self, arguments: &[&str], scope: Option<Protects>) {
        let conditions = std::mem::take(&mut self.conditions);
        let [regex, substitution, flags] = *arguments else { return };
        let flags = &flags.to_ascii_lowercase();
        self.may_skip_rules |=
            has_flag(flags, &["c", "chain"]) || flags.contains("s=") || flags.contains("skip=");

        let is_unconditional = !self.may_skip_rules
            && !conditions.tests_request
            && self.sections.iter().all(|section| section.is_for_rewrites);
        let files = conditions.and(Some(Pattern::of_rewrite(Subject::Path, regex, flags)));
        if !files.hold_for_some_files() {
            return;
        }

        if has_flag(flags, &["f", "forbidden", "r=403", "r=404"]) {
            self.forbid(scope, files, Some(self.rules.passed_files.len()));
        } else if substitution == "-" && is_unconditional && only_ends_rewriting(flags) {
            self.rules.passed_files.push(files);
        }
    }

    /// Rejects `files`, in a section with this `scope`. See [`Denial::exemptions`].
    fn forbid(&mut self, scope: Option<Protects>, files: Conditions, exemptions: Option<usize>) {
        let is_for_all = exemptions.unwrap_or(0) == 0 && files.hold_for_all_files();
        let scope = if is_for_all { scope } else { scope.min(Some(Protects::NamedFiles)) };
        let files = files.and(self.names.as_deref().map(name_pattern));
        self.close(scope, Denial { line: AFTER_ALL_GRANTS, files, exemptions });
    }

    /// Denies access to `scope`. `denial` says which files are meant, if not all.
    fn close(&mut self, scope: Option<Protects>, denial: Denial) {
        self.found = self.found.max(scope);
        if scope == Some(Protects::NamedFiles) {
            self.rules.denials.push(denial);
        }
    }

    fn read_access_rule(&mut self, words: &[&str], scope: Option<Protects>) {
        let may_open = !self.sections.iter().any(|section| section.is_conditional);
        let is_of_referer = |name: &str| self.of_referer.iter().any(|own| own == name);
        let directives = self.groups.entry((scope, self.names.clone())).or_default();
        directives.last_line = self.line;

        match *words {
            ["allow", "from", "all"] | ["require", "all", "granted"] if may_open => {
                directives.allows_all |= words[0] == "allow";
                if scope == Some(Protects::Everything) {
                    self.rules.grants_all = true;
                } else {
                    let grant = self.names.as_deref().map(|names| (self.line, name_pattern(names)));
                    self.rules.allowed_names.extend(grant);
                }
            }
            ["allow", "from", client] if may_open => {
                directives.allows_all |= client.strip_prefix("env=").is_some_and(is_of_referer);
            }
            ["order", ref order @ ..] => {
                directives.denies_by_default = order.concat() != "deny,allow";
            }
            ["deny", "from", "all"] => directives.denies_all = true,
            ["satisfy", "any"] if may_open => directives.satisfies_any = true,
            ["satisfy", "all"] => directives.satisfies_any = false,
            ["require", "not" | "method", ..] | ["require", "all", "granted"] => {}
            ["require", "env", variable] if is_of_referer(variable) => {}
            ["require", "expr", ref test @ ..] if tests_only("http_referer", test) => {}
            ["require", ..] => directives.has_requirement = true,
            _ => {}
        }
    }
}

impl Section {
    /// `words` open any section but one for files.
    fn of(words: &[&str]) -> Self {
        let is_negated = words.iter().any(|word| word.contains('!'));
        let applies = match words[0] {
            "<limit" => words.contains(&"get"),
            "<limitexcept" => !words.contains(&"get"),
            "<requirenone" => false,
            // Such a rule is against some robots, or against links from other sites.
            "<if" | "<elseif" if tests_only("http_referer", words) => false,
            "<if" | "<elseif" => is_negated || !tests_only("http_user_agent", words),
            _ => true,
        };
        let is_conditional = matches!(words[0], "<if" | "<elseif" | "<else" | "<ifdefine");
        let is_for_rewrites = matches!(words, ["<ifmodule", "mod_rewrite.c" | "rewrite_module"]);
        Self { scope: applies.then_some(Protects::Everything), is_conditional, is_for_rewrites }
    }
}

/// Whether an expression reads this variable, and neither another one nor the client's address.
fn tests_only(variable: &str, expression: &[&str]) -> bool {
    let text = expression.join(" ");
    let count = text.matches(&format!("%{{{variable}}}")).count();
    count > 0
        && count == text.matches("%{").count()
        && !expression.iter().any(|word| word.ends_with("-r"))
}

impl Directives {
    /// Whether a stranger is rejected, by the rules of Apache's `mod_access_compat`.
    fn closes(&self) -> bool {
        let admits_any_host = match self.denies_by_default {
            true => self.allows_all && !self.denies_all,
            false => self.allows_all || !self.denies_all,
        };
        // Without `Allow`, the folder above may deny the host.
        let is_satisfied = self.satisfies_any && self.allows_all;
        !admits_any_host || (self.has_requirement && !is_satisfied)
    }
}

fn only_ends_rewriting(flags: &str) -> bool {
    let responds = has_flag(flags, &["g", "gone"]) || flags.contains("r=");
    has_flag(flags, &["l", "last", "end", "pt", "passthrough"]) && !responds
}

fn name_pattern(regex: &str) -> Pattern {
    Pattern::new(Subject::Name, regex)
}

#[cfg(test)]
mod tests;
