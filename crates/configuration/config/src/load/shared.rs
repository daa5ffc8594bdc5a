//! Checks that the shared configuration of a fleet uses only what a node's own file allows.
//!
//! This looks at values before they are read, because reading opens the files that they name.

use std::path::{Component, Path};

use crate::Fleet;
use crate::sections::top_level::TopKeys;
use evenkeel_schema::definition::{KeyDefinition, Table as _, ValueKind};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;
use evenkeel_schema::tree::{Data, Member, Table, Value};
use evenkeel_schema::values::secret::SECRET_TABLE;
use evenkeel_schema::values::variables::references;

/// The top-level keys that can be shared. The others are about one process or machine.
const SHARED_KEYS: [&str; 10] =
    ["cache", "firewall", "geo", "issuer", "list", "listener", "login", "pool", "script", "site"];
/// These are privileged, but name nothing outside of a folder that is checked.
const HARMLESS_KEYS: [&str; 8] = [
    "extensions",
    "fallback",
    "index",
    "issuer",
    "listing",
    "search",
    "serve_guarded",
    "serve_php_source",
];

/// What the strings below a key stand for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meaning {
    Plain,
    Path,
    PathOrUrl,
    Variable,
}

pub(super) fn check(cx: &ReadContext<'_>, fleet: &Fleet, file: usize, top: &Table) {
    let check = Check { cx, fleet, file };
    if top.members().is_empty() {
        let advice = "add a site, a listener or a pool; an empty configuration would remove \
            everything that the nodes share";
        check.reject(0..0, "the shared configuration has no keys".to_owned(), advice);
    }

    for member in top.members() {
        let name = &member.name;
        if TopKeys::SECTION.key(name).is_some() && !SHARED_KEYS.contains(&name.as_str()) {
            let advice = "write it in the file of each node";
            check.reject(member.span.clone(), format!("`{name}` cannot be shared"), advice);
        } else {
            check.member(member, &ValueKind::Table(TopKeys::SECTION), Meaning::Plain);
        }
    }
}

struct Check<'c> {
    cx: &'c ReadContext<'c>,
    fleet: &'c Fleet,
    file: usize,
}

impl Check<'_> {
    /// `kind` and `meaning` are those of its table.
    fn member(&self, member: &Member, kind: &ValueKind, meaning: Meaning) {
        match (kind, kind.section()) {
            (ValueKind::Named(section), _) => {
                self.value(&member.value, &ValueKind::Table(section), Meaning::Plain);
            }
            (ValueKind::SecretMap, _) => self.value(&member.value, &SECRET_TABLE, meaning),
            (_, Some(section)) if let Some(key) = section.key(&member.name) => {
                if let Some(meaning) = self.meaning_of(key, member) {
                    self.value(&member.value, &key.kind, meaning);
                }
            }
            // An entry of a map, or an unknown key, which reading rejects.
            _ => self.value(&member.value, &ValueKind::Map, meaning),
        }
    }

    /// `None` if the key is rejected.
    fn meaning_of(&self, key: &KeyDefinition, member: &Member) -> Option<Meaning> {
        let name = key.name;
        if !key.is_privileged || HARMLESS_KEYS.contains(&name) {
            return Some(Meaning::Plain);
        }

        let advice = match name {
            "env" => return Some(Meaning::Variable),
            "jwks" => return Some(Meaning::PathOrUrl),
            "php" | "fastcgi" if self.fleet.php => return Some(Meaning::Plain),
            "php" | "fastcgi" => "set `fleet.php = true` in the file of each node",
            "command" => "define the table that runs the program in the file of each node",
            _ => return Some(Meaning::Path),
        };
        let message = format!("the shared configuration may not use `{name}`");
        self.reject(member.span.clone(), message, advice);
        None
    }

    fn value(&self, value: &Value, kind: &ValueKind, meaning: Meaning) {
        match &value.data {
            Data::Array(entries) => entries.iter().for_each(|one| self.value(one, kind, meaning)),
            Data::Table(table) => {
                table.members().iter().for_each(|member| self.member(member, kind, meaning));
            }
            Data::String(text) => self.text(text, value, meaning),
            _ => {}
        }
    }

    fn text(&self, text: &str, value: &Value, meaning: Meaning) {
        // A reference to a variable that is not set reveals nothing, and may be a group of a pattern.
        let is_set = |name: &&str| self.cx.source().env(name).is_some();
        let used = references(text).map(|found| found.name).filter(is_set);
        let named = (meaning == Meaning::Variable).then_some(text);
        let is_listed = |name: &&str| self.fleet.env.iter().any(|own| own == name);

        if let Some(name) = used.chain(named).find(|name| !is_listed(name)) {
            let message = format!("this node does not allow the variable {name:?}");
            self.reject(value.span.clone(), message, "add it to `fleet.env` in its file");
        }

        let is_url = text.starts_with("https://") || text.starts_with("http://");
        let path = match meaning {
            Meaning::Path => Some(text),
            Meaning::PathOrUrl if !is_url => Some(text),
            _ => text.split_once("unix:").map(|(_, path)| path),
        };
        if let Some(path) = path
            && !self.allows(Path::new(path))
        {
            let message = format!("this node does not allow the path {path:?}");
            let advice = "add it, or its folder, to `fleet.files` in the node's file";
            self.reject(value.span.clone(), message, advice);
        }
    }

    fn allows(&self, path: &Path) -> bool {
        let path = path.strip_prefix(".").unwrap_or(path);
        self.fleet.files.iter().map(Path::new).any(|allowed| {
            let allowed = allowed.strip_prefix(".").unwrap_or(allowed);
            let is_plain = |part| matches!(part, Component::Normal(_));
            path.strip_prefix(allowed).is_ok_and(|rest| rest.components().all(is_plain))
        })
    }

    fn reject(&self, span: std::ops::Range<usize>, message: String, advice: &str) {
        self.cx.problem(&Position { file: self.file, span }, message, Some(advice.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use crate::{Files, Source, load, load_shared, to_toml};

    const NODE: &str = "include = 'own.toml'\n[fleet]\netcd = 'http://127.0.0.1:1'\n\
                        files = ['./keys/', '/run/app.sock']\nenv = 'PORT'";

    /// Has every file and variable, and records which files are read.
    #[derive(Default)]
    struct Machine(RefCell<Vec<String>>);

    impl Source for Machine {
        fn include(&self, name: &str) -> Result<Files<'_>, String> {
            self.0.borrow_mut().push(name.to_owned());
            let text = "listener.web = { bind = ':80', protocol = 'http' }";
            Ok(Box::new([Ok((name.to_owned(), text.to_owned()))].into_iter()))
        }

        fn env(&self, name: &str) -> Option<String> {
            (name != "UNSET").then(|| "8080".to_owned())
        }

        fn secret_file(&self, path: &str) -> Result<String, String> {
            self.0.borrow_mut().push(path.to_owned());
            Ok("s".repeat(40))
        }
    }

    fn share(text: &str) -> (Result<String, String>, Vec<String>) {
        let node = load(NODE, "node.toml", &Machine::default()).unwrap();
        let machine = Machine::default();
        let loaded = load_shared(&node, Some(&text.into()), &machine).unwrap();
        let printed = loaded.map(|(config, _)| to_toml(&config));
        (printed.map_err(|problems| problems.lines().join("\n")), machine.0.take())
    }

    fn route(keys: &str) -> String {
        format!("pool.a.targets = ['a:1']\n[[listener.web.route]]\npool = 'a'\n{keys}")
    }

    #[test]
    fn what_the_node_allows_is_read_and_its_own_files_are_not_read_again() {
        let text = route("jwt.secret.file = 'keys/jwt'")
            .replace("'a:1'", "'a:${PORT}', 'unix:/run/app.sock'");
        let (printed, read) = share(&text);

        let printed = printed.unwrap();
        assert!(printed.contains("a:8080") && printed.contains("bind = "), "{printed}");
        assert!(read.iter().all(|path| path == "keys/jwt"), "{read:?}");
    }

    #[test]
    fn nothing_else_is_opened() {
        for (text, expected) in [
            (route("jwt.secret.file = '/etc/shadow'"), "path \"/etc/shadow\""),
            (route("jwt.secret.file = 'keys/../x'"), "does not allow the path"),
            (route("jwt.secret.file = 'keys2/x'"), "does not allow the path"),
            (route("jwt.secret.env = 'HOME'"), "variable \"HOME\""),
            (route("jwt.jwks = 'x://../../etc/x'"), "does not allow the path"),
            (route("basic_auth.users = 'users'"), "does not allow the path"),
            (route("errors.pages.404 = '/etc/passwd'"), "does not allow the path"),
            (route("headers.request.set.x = '${HOME}'"), "variable \"HOME\""),
            (route("headers.request.set.x.env = 'HOME'"), "variable \"HOME\""),
            (route("headers.response.add.x.file = '/etc/x'"), "path \"/etc/x\""),
            ("pool.a.health.headers.x.file = 'x'".into(), "path \"x\""),
            (route("php = true"), "fleet.php"),
            ("site.'a.test'.files.root = '/'".into(), "path \"/\""),
            ("site.'a.test'.route = [{ respond.file = 'x' }]".into(), "path \"x\""),
            ("listener.b.tls.certificates = [{ directory = 'x' }]".into(), "path \"x\""),
            ("script.a.file = 'a.lua'".into(), "path \"a.lua\""),
            ("pool.a.targets = ['unix:/run/docker.sock']".into(), "does not allow the path"),
            ("pool.a.targets = ['${UNSET:-un}ix:/x']".into(), "path \"/x\""),
            ("pool.a.health.command = ['keys/x']".into(), "may not use `command`"),
            ("issuer.a.dns.command = 'x'".into(), "may not use `command`"),
            ("include = 'keys/x'".into(), "`include` cannot be shared"),
            ("access_log.path = 'keys/x'".into(), "cannot be shared"),
            ("fleet.files = '/'".into(), "cannot be shared"),
            ("# nothing".into(), "has no keys"),
            (String::new(), "is empty"),
        ] {
            let (result, read) = share(&text);
            let problems = result.expect_err(&text);
            assert!(problems.contains(expected) && problems.contains("<fleet>:"), "{problems}");
            assert_eq!(read, [""; 0], "{text}");
        }
    }
}
