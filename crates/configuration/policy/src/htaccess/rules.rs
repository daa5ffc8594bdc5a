//! Reads the access rules of one `.htaccess`.

use std::collections::BTreeMap;

use evenkeel_types::Regex;

/// What an `.htaccess` keeps from clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protects {
    Scripts,
    /// Everything but the files that it allows by name.
    MostFiles,
    Everything,
}

/// The access rules in an `.htaccess`, as far as they apply to a whole folder.
#[derive(Debug, Default)]
pub struct Htaccess {
    pub(super) protects: Option<Protects>,
    /// It opens its folder again.
    grants_all: bool,
    /// Regular expressions for the names that it allows, in lower case.
    allowed_names: Vec<String>,
}

impl Htaccess {
    /// Whether it denies access to a file or folder with this name; `None` if it leaves that to the
    /// folder above.
    pub fn denies(&self, name: &str, is_script: bool) -> Option<bool> {
        let name = name.to_ascii_lowercase();
        let is_allowed = |pattern: &String| {
            Regex::anywhere(pattern).is_ok_and(|pattern| pattern.matches(name.as_bytes()))
        };
        match self.protects {
            Some(Protects::Everything) => Some(true),
            _ if self.allowed_names.iter().any(is_allowed) => Some(false),
            Some(Protects::MostFiles) => Some(true),
            Some(Protects::Scripts) if is_script => Some(true),
            _ => self.grants_all.then_some(false),
        }
    }
}

/// An open section, such as `<Files>`.
#[derive(Clone, Copy)]
struct Section {
    /// What it narrows its lines to; `None` for other files, methods or clients.
    scope: Option<Protects>,
    /// Its lines apply only to some requests, so they open nothing.
    is_conditional: bool,
}

/// The directives for one scope that depend on each other.
#[derive(Default)]
struct Directives {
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
        let mut found = None;
        let mut by_scope = BTreeMap::<Option<Protects>, Directives>::new();
        let mut sections: Vec<Section> = Vec::new();
        let mut has_condition = false;
        let mut rules = Self::default();
        // The names that the open `<Files>` or `<FilesMatch>` is for.
        let mut names = None;

        for line in text.to_ascii_lowercase().lines() {
            let line = line.replace(['"', '\'', '>'], " ");
            let words: Vec<_> = line.split_whitespace().collect();
            let scopes = sections.iter().map(|section| section.scope);
            let scope = scopes.min().unwrap_or(Some(Protects::Everything));
            let is_conditional = sections.iter().any(|section| section.is_conditional);
            let directives = by_scope.entry(scope).or_default();

            match words[..] {
                [end, ..] if end.starts_with("</") => {
                    sections.pop();
                    if end.starts_with("</files") {
                        names = None;
                    }
                }
                ["<files" | "<filesmatch", .., pattern] => {
                    let is_regex = words[0] == "<filesmatch" || words.contains(&"~");
                    names =
                        Some(if is_regex { pattern.to_owned() } else { regex_of_glob(pattern) });
                    sections.push(Section { scope: scope_of(pattern), is_conditional: false });
                }
                [begin, ..] if begin.starts_with('<') => sections.push(Section::of(&words)),
                ["allow", "from", "all"] | ["require", "all", "granted"] if !is_conditional => {
                    if scope == Some(Protects::Everything) {
                        rules.grants_all = true;
                        directives.allows_all |= words[0] == "allow";
                    } else {
                        rules.allowed_names.extend(names.clone());
                    }
                }
                ["order", ref order @ ..] => {
                    directives.denies_by_default = order.concat() != "deny,allow";
                }
                ["deny", "from", "all"] => directives.denies_all = true,
                ["satisfy", "any"] => directives.satisfies_any = true,
                ["require", "not" | "method", ..] | ["require", "all", "granted"] => {}
                ["require", ..] => directives.has_requirement = true,
                ["php_flag" | "php_admin_flag", "engine", "off" | "0"] => {
                    found = found.max(Some(Protects::Scripts));
                }
                ["redirectmatch", "403" | "404", pattern] => {
                    found = found.max(scope.min(scope_of(pattern)));
                }
                ["rewriterule", pattern, _, flags] if !has_condition && is_forbidding(flags) => {
                    found = found.max(scope.min(scope_of(pattern)));
                }
                _ => {}
            }

            if let [name @ ("rewritecond" | "rewriterule"), ..] = words[..] {
                has_condition = name == "rewritecond";
            }
        }

        let closed = by_scope.iter().filter(|(_, directives)| directives.closes());
        let found = closed.fold(found, |found, (scope, _)| found.max(*scope));
        let has_exception = !rules.allowed_names.is_empty();
        Self {
            protects: if has_exception { found.min(Some(Protects::MostFiles)) } else { found },
            ..rules
        }
    }
}

impl Section {
    /// `words` open any section but one for files.
    fn of(words: &[&str]) -> Self {
        // A client chooses these headers, so a rule about them protects nothing.
        let is_about_robots = || {
            words.iter().any(|word| word.contains("user_agent") || word.contains("http_referer"))
        };
        let is_conditional = matches!(words[0], "<if" | "<elseif" | "<else");
        let applies = match words[0] {
            "<limit" => words.contains(&"get"),
            "<limitexcept" => !words.contains(&"get"),
            _ => !(is_conditional && is_about_robots()),
        };
        Self { scope: applies.then_some(Protects::Everything), is_conditional }
    }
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

/// Characters other than `*` and `?` stand for themselves.
fn regex_of_glob(glob: &str) -> String {
    let parts = glob.bytes().map(|byte| match byte {
        b'*' => ".*".to_owned(),
        b'?' => ".".to_owned(),
        _ => format!(r"\x{byte:02x}"),
    });
    format!("^{}$", parts.collect::<String>())
}

fn scope_of(pattern: &str) -> Option<Protects> {
    if pattern.chars().all(|own| "^$.*+()/".contains(own)) {
        return Some(Protects::Everything);
    }

    // A pattern for one script, such as `config.php`, begins with its name.
    let is_general = !pattern.trim_start_matches('^').starts_with(char::is_alphanumeric);
    (is_general && pattern.contains("ph")).then_some(Protects::Scripts)
}

fn is_forbidding(flags: &str) -> bool {
    flags.split(['[', ',', ']']).any(|flag| matches!(flag, "f" | "forbidden" | "r=403" | "r=404"))
}

#[cfg(test)]
mod tests {
    use super::Protects::{Everything, MostFiles, Scripts};
    use super::*;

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
            ("Order allow,deny\nAllow from all\nDeny from 192.0.2.1", None),
            ("Order deny,allow\nDeny from all\nAllow from all", None),
            ("Require valid-user\nSatisfy any\nAllow from all", None),
            ("<RequireAll>\nRequire all granted\nRequire not ip 192.0.2.1\n</RequireAll>", None),
            ("<If \"%{HTTP_USER_AGENT} =~ /bot/\">\nRequire all denied\n</If>", None),
            ("<LimitExcept GET>\nDeny from all\n</LimitExcept>", None),
            ("<Limit PUT>\nDeny from all\n</Limit>", None),
            ("RewriteCond %{HTTP_REFERER} a\nRewriteRule .* - [F]", None),
            ("# Deny from all\nOptions -Indexes\nRequire all granted", None),
        ] {
            assert_eq!(Htaccess::parse(text).protects, expected, "{text}");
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
            assert_eq!(closed.denies(name, false), Some(is_denied), "{name}");
        }

        let uploads = Htaccess::parse("php_flag engine off");
        assert_eq!(
            [uploads.denies("a.php", true), uploads.denies("a.png", false)],
            [Some(true), None]
        );
        assert_eq!(Htaccess::parse("Require all granted").denies("a", false), Some(false));
    }
}
