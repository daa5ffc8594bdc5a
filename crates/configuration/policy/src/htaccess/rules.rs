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
}

/// A rule that denies some files.
#[derive(Debug)]
struct Denial {
    line: LineNumber,
    files: Conditions,
    /// How many of [`Htaccess::passed_files`] are exempt from it.
    exemptions: usize,
}

/// Where a rule stands. Of two sections for the same file, Apache obeys the later one.
type LineNumber = usize;

/// A grant does not lift the rules of `mod_rewrite` and `mod_alias`, wherever it stands.
const AFTER_ALL_GRANTS: LineNumber = LineNumber::MAX;

impl Htaccess {
    /// Whether it denies access to this file or folder; `None` if it leaves that to the
    /// folder above.
    pub fn denies(&self, path: HtaccessPath<'_>, is_script: bool) -> Option<bool> {
        let grants = self.allowed_names.iter().filter(|(_, own)| own.selects_in_any_case(path));
        let last_grant = grants.map(|(line, _)| *line).max();
        let is_denied = |denial: &Denial| {
            let mut exempt = self.passed_files.iter().take(denial.exemptions);
            Some(denial.line) > last_grant
                && denial.files.hold_for(path, is_script)
                && !exempt.any(|files| files.hold_for(path, false))
        };

        match self.protects {
            Some(Protects::Everything) => Some(true),
            Some(Protects::Scripts) if is_script => Some(true),
            _ if self.denials.iter().any(is_denied) => Some(true),
            _ if last_grant.is_some() => Some(false),
            Some(Protects::MostFiles) => Some(true),
            _ => self.grants_all.then_some(false),
        }
    }

    /// What it keeps from clients. Rules that deny only some files do not count.
    pub(super) fn protects(&self) -> Option<Protects> {
        if self.protects != Some(Protects::NamedFiles) {
            return self.protects;
        }

        let path = HtaccessPath { in_root: "file.php", in_folder: "file.php" };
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
                parser.close(scope, Denial { line: directives.last_line, files, exemptions: 0 });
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

        match *words {
            [end, ..] if end.starts_with("</") => {
                self.sections.pop();
                if end.starts_with("</files") {
                    self.names = None;
                }
            }
            ["<files" | "<filesmatch", _, ..] => {
                let text = written[written.len() - 1];
                let is_regex = words[0] == "<filesmatch" || words.contains(&"~");
                let regex = if is_regex { text.to_owned() } else { regex_of_glob(text) };

                let is_for_all = name_pattern(&regex).selects_all();
                let scope = if is_for_all { Protects::Everything } else { Protects::NamedFiles };
                self.sections.push(Section { scope: Some(scope), is_conditional: false });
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
                self.forbid(scope, Conditions::default().and(Some(pattern)), 0);
            }
            ["rewritecond", ..] => self.conditions.add(&written[1..]),
            ["rewriterule", ..] => self.read_rewrite_rule(&written[1..], scope),
            _ => self.read_access_rule(words, scope),
        }
    }

    fn read_rewrite_rule(&mut self, arguments: &[&str], scope: Option<Protects>) {
        let conditions = std::mem::take(&mut self.conditions);
        let [regex, substitution, flags] = *arguments else { return };
        let files = conditions.and(Some(Pattern::of_rewrite(Subject::Path, regex, flags)));
        if !files.hold_for_some_files() {
            return;
        }

        if has_flag(flags, &["f", "forbidden", "r=403", "r=404"]) {
            self.forbid(scope, files, self.rules.passed_files.len());
        } else if substitution == "-"
            && has_flag(flags, &["l", "last", "end"])
            && !has_flag(flags, &["g", "gone"])
            && !flags.to_ascii_lowercase().contains("r=")
            && scope == Some(Protects::Everything)
            && !self.sections.iter().any(|section| section.is_conditional)
        {
            self.rules.passed_files.push(files);
        }
    }

    /// Rejects `files`, in a section with this `scope`. See [`Denial::exemptions`].
    fn forbid(&mut self, scope: Option<Protects>, files: Conditions, exemptions: usize) {
        let is_for_all = exemptions == 0 && files.hold_for_all_files();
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
        Self { scope: applies.then_some(Protects::Everything), is_conditional }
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

fn name_pattern(regex: &str) -> Pattern {
    Pattern::new(Subject::Name, regex)
}

#[cfg(test)]
mod tests {
    use super::Protects::{Everything, MostFiles, Scripts};
    use super::*;

    /// A file below the `.htaccess` in the folder `app`.
    fn at(path: &str) -> HtaccessPath<'_> {
        HtaccessPath { in_root: format!("app/{path}").leak(), in_folder: path }
    }

    #[test]
    fn the_usual_ways_to_close_a_folder_are_understood() {
        for (text, expected) in [
            ("Deny from all", Some(Everything)),
            ("<IfVersion >= 2.3>\r\n  Require all denied\r\n</IfVersion>", Some(Everything)),
            ("<Files \"*\">\n<IfModule a>\ndeny from ALL\n</IfModule>\n</Files>", Some(Everything)),
            ("AuthType Basic\nRequire valid-user", Some(Everything)),
            ("RewriteEngine on\nRewriteRule ^(.*)$ - [F,L]", Some(Everything)),
            ("<Files a.txt>\n</Files>\nRequire all denied", Some(Everything)),
            ("<FilesMatch \"\\.(php|phtml)$\">\nRequire all denied\n</FilesMatch>", Some(Scripts)),
            ("<Files *.php>\ndeny from all\n</Files>", Some(Scripts)),
            ("<IfModule php_module>\nphp_flag engine off\n</IfModule>", Some(Scripts)),
            (
                "Deny from all\n<FilesMatch \"^a\\.css$\">\nAllow from all\n</FilesMatch>",
                Some(MostFiles),
            ),
            ("<Files config.php>\nRequire all denied\n</Files>", None),
            ("<Limit GET POST>\nrequire valid-user\n</Limit>", Some(Everything)),
            ("<LimitExcept OPTIONS>\ndeny from all\n</LimitExcept>", Some(Everything)),
            ("Order allow, deny\nAllow from 10.0.0.0/8", Some(Everything)),
            ("Order allow,deny\nAllow from all\nDeny from all", Some(Everything)),
            ("Require host example.com", Some(Everything)),
            ("<If \"%{REMOTE_ADDR} != '::1'\">\nRequire all denied\n</If>", Some(Everything)),
            ("Deny from all\n<If \"-R '10.0.0.0/8'\">\nAllow from all\n</If>", Some(Everything)),
            ("<Files *.php>\nOrder allow,deny\n</Files>", Some(Scripts)),
            ("Allow from all\n<Files *>\nDeny from all\n</Files>", Some(Everything)),
            (
                "Require user a\n<IfDefine dev>\nAllow from all\nSatisfy any\n</IfDefine>",
                Some(Everything),
            ),
            ("Require user a\nAllow from all\nSatisfy any\nSatisfy all", Some(Everything)),
            ("<If \"%{HTTP_USER_AGENT} != 'key'\">\nRequire all denied\n</If>", Some(Everything)),
            (
                "<If \"-R '0.0.0.0/0' || %{HTTP_USER_AGENT} =~ /a/\">\nDeny from all\n</If>",
                Some(Everything),
            ),
            ("SetEnvIf Remote_Addr ^10 ok\nRequire env ok", Some(Everything)),
            ("SetEnvIf Referer a.test ok=1\nRequire env ok", None),
            ("SetEnvIfNoCase Referer \"^$\" ok\nOrder allow,deny\nAllow from env=ok", None),
            ("Require expr %{HTTP_REFERER} =~ /a.test/", None),
            ("<RequireNone>\nRequire ip 192.0.2.1\n</RequireNone>", None),
            (
                "<FilesMatch \"^(a|b)\\.php$\">\nOrder allow,deny\nAllow from all\n</FilesMatch>",
                None,
            ),
            ("Order allow,deny\nAllow from all\nDeny from 192.0.2.1", None),
            ("Order deny,allow\nDeny from all\nAllow from all", None),
            ("Require valid-user\nSatisfy any\nAllow from all", None),
            ("<RequireAll>\nRequire all granted\nRequire not ip 192.0.2.1\n</RequireAll>", None),
            ("<If \"%{HTTP_USER_AGENT} =~ /bot/\">\nRequire all denied\n</If>", None),
            ("<LimitExcept GET>\nDeny from all\n</LimitExcept>", None),
            ("<Limit PUT>\nDeny from all\n</Limit>", None),
            ("RewriteCond %{HTTP_REFERER} a\nRewriteRule .* - [F]", None),
            ("RewriteCond %{REMOTE_ADDR} !^10\\.\nRewriteRule .* - [F]", Some(Everything)),
            ("RewriteCond %{REQUEST_FILENAME} -f\nRewriteRule php$ - [F]", Some(Scripts)),
            (
                "RewriteCond %{REMOTE_ADDR} a\nRewriteRule a b\nRewriteRule ^ - [F]",
                Some(Everything),
            ),
            (
                "RewriteCond %{REMOTE_ADDR} ^10\nRewriteRule ^ - [L]\nRewriteRule ^ - [F]",
                Some(Everything),
            ),
            ("# Deny from all\nOptions -Indexes\nRequire all granted", None),
        ] {
            assert_eq!(Htaccess::parse(text).protects(), expected, "{text}");
        }
    }

    #[test]
    fn a_pattern_denies_only_the_scripts_that_it_matches() {
        let section = |begin: &str| format!("<{begin}>\nRequire all denied\n</Files>");
        for (text, denied) in [
            (section(r"FilesMatch \.(htaccess|ini|phps|sh)$"), "a.phps"),
            (section(r"FilesMatch ^(wp-config\.php|readme\.html)"), "wp-config.php"),
            (section("Files *.inc.php"), "db.INC.php"),
            (section("Files [A-C]*.[pP][hH][pP]"), "b1.php"),
            (section(r"FilesMatch ^\S+_\S+\.php$"), "a_b.php"),
            (section(r"FilesMatch ^(?!index\.php$).*\.php$"), "other.php"),
            (section(r"FilesMatch \.tpl(\.php)?$|^(\.(?!well-known).*|Tag)$"), "a.tpl.php"),
            (r"RewriteRule \.class\.php$ - [F]".to_owned(), "a.class.php"),
            (section(r"FilesMatch ^c[^A-Z]+\.php$"), "config.php"),
            ("RewriteCond %{REQUEST_URI} !/index\nRewriteRule php$ - [F]".to_owned(), "a.php"),
            (section("Files config.php"), "sub/config.php"),
            (r"RewriteRule ^(lib|vendor).*\.php$ - [F]".to_owned(), "lib/a.php"),
            (r"RewriteRule ^(?:build|config)/.* - [R=404,L]".to_owned(), "config/index.php"),
            (r"RewriteRule !^index\.php$ - [F]".to_owned(), "a.php"),
            (r"RedirectMatch 403 ^/app/lib/.*\.php$".to_owned(), "lib/a.php"),
        ] {
            let rules = Htaccess::parse(&text);
            assert_eq!(rules.denies(at(denied), true), Some(true), "{text}");
            assert_eq!(rules.denies(at("index.php"), true), None, "{text}");
        }

        for pattern in [r"(?<=a)\.php$", r"(?<!\.jpg|\.png)$", "php$"] {
            let text = section(&format!("FilesMatch {pattern}"));
            assert_eq!(Htaccess::parse(&text).denies(at("a.php"), true), Some(true), "{text}");
        }
    }

    #[test]
    fn a_pattern_denies_the_other_files_that_apache_denies() {
        let section = |begin: &str| format!("<{begin}>\nRequire all denied\n</Files>");
        let rule = |conditions: &str| format!("RewriteCond {conditions}\nRewriteRule .* - [F]");
        for (text, denied, served) in [
            (section("Files debug.log"), "sub/debug.log", "Debug.log"),
            (section(r"FilesMatch \.(?i:sql|zip)$"), "dump.SQL", "a.css"),
            (section(r"FilesMatch ^[A-Z]+\.txt$"), "README.txt", "robots.txt"),
            (section("FilesMatch ^[^A-Z]"), "key.txt", "Logo.png"),
            (r"RewriteRule \.sql$ - [F,NC]".to_owned(), "dump.SQL", "a.css"),
            (r"RewriteRule !\.(css|js)$ - [F]".to_owned(), "a.db", "a.css"),
            ("RedirectMatch 404 /Private/".to_owned(), "Private/a.txt", "private/a.txt"),
            (rule("%{REQUEST_URI} !^/app/public/"), "a.txt", "public/a.txt"),
            (rule(r"%{REQUEST_FILENAME} !\.png$ [NC]"), "a.txt", "a.PNG"),
            (rule("%{REQUEST_URI} txt$ [OR]\nRewriteCond %{HTTP_REFERER} x"), "a.txt", "a.css"),
            (rule("%{REQUEST_URI} txt$\nRewriteCond %{REMOTE_ADDR} !^10"), "a.txt", "a.css"),
            ("RewriteRule css$ - [L]\nRewriteRule .* - [F]".to_owned(), "a.txt", "a.css"),
            ("RewriteRule txt$ - [F]\nRewriteRule . - [L]".to_owned(), "a.txt", "a.css"),
            (section("Files .*"), ".key", "a.css"),
            ("<Files *.txt>\nRewriteRule key - [F]\n</Files>".to_owned(), "key.txt", "key.png"),
        ] {
            let rules = Htaccess::parse(&text);
            assert_eq!(rules.denies(at(denied), false), Some(true), "{text}");
            assert_eq!(rules.denies(at(served), false), None, "{text}");
        }

        for text in [
            "RewriteRule ^$ - [F]",
            "RedirectMatch 403 /$",
            "RewriteCond %{REQUEST_FILENAME} -f\nRewriteRule ^ - [L]\nRewriteRule ^ - [R=404]",
            "RewriteCond %{HTTP_REFERER} !a.test\nRewriteRule png$ - [F]",
            "RewriteCond %{REQUEST_FILENAME} !-f\nRewriteRule png$ - [R=404]",
            "RewriteCond %{REQUEST_URI} png$\nRewriteCond %{QUERY_STRING} a\nRewriteRule . - [F]",
            "<FilesMatch (?<!logo)\\.png$>\nRequire all denied\n</FilesMatch>",
        ] {
            assert_eq!(Htaccess::parse(text).denies(at("logo.png"), false), None, "{text}");
        }
    }

    #[test]
    fn the_later_section_for_a_script_decides() {
        let grant = "<Files *.php>\nRequire all granted\n</Files>\n";
        let denial = "<Files config.php>\nRequire all denied\n</Files>\n";
        for (rules, is_denied) in [
            ([grant, denial], true),
            ([denial, grant], false),
            (["RewriteRule ^config - [F]\n", grant], true),
        ] {
            let parsed = Htaccess::parse(&rules.concat());
            assert_eq!(parsed.denies(at("config.php"), true), Some(is_denied), "{rules:?}");
            assert_eq!(parsed.denies(at("index.php"), true), Some(false), "{rules:?}");
        }
    }

    #[test]
    fn allowed_names_and_open_subfolders_are_exceptions() {
        let closed = Htaccess::parse(
            "Require all denied\n<FilesMatch \"\\.(css|js)$\">\nRequire all granted\n</FilesMatch>\n\
             <Files logo-*.png>\nAllow from all\n</Files>",
        );
        for (name, is_denied) in
            [("a.CSS", false), ("logo-1.png", false), ("logo-1xpng", true), ("db.sqlite", true)]
        {
            assert_eq!(closed.denies(at(name), false), Some(is_denied), "{name}");
        }

        let uploads = Htaccess::parse("php_flag engine off");
        assert_eq!(
            [uploads.denies(at("a.php"), true), uploads.denies(at("a.png"), false)],
            [Some(true), None]
        );
        assert_eq!(Htaccess::parse("Require all granted").denies(at("a"), false), Some(false));
    }
}
