//! A balancer in front of an application that reads paths as leniently as any framework does.

use std::io::Write;
use std::path::PathBuf;

use evenkeel::extend::{Decision, Extensions, Filter, Request};
use evenkeel::prelude::*;
use evenkeel_testkit::{Client, Response, ScriptedServer, TempDir, TestCa};

/// The ways in which a site can serve its pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Pool,
    Files,
    Php,
}

pub(super) struct World {
    dir: TempDir,
    http: ScriptedServer,
    php: ScriptedServer,
    refusing: ScriptedServer,
    extensions: Extensions,
    pub(super) server: Option<Server>,
}

struct RefusingFilter;

impl Filter for RefusingFilter {
    fn request(&self, _: &mut Request<'_>) -> Decision {
        Decision::Respond { status: 403, body: "refused".into() }
    }
}

impl Content {
    pub(super) const ALL: [Self; 3] = [Self::Pool, Self::Files, Self::Php];

    pub(super) fn keys(self) -> &'static str {
        match self {
            Self::Pool => "pool = 'app'",
            Self::Files => "files.root = 'public'",
            Self::Php => "files.root = 'public'\nphp = 'php'",
        }
    }
}

impl World {
    pub(super) fn new() -> Self {
        let dir = TempDir::new();
        // Without `ca`, each load would parse all authorities of the system for the login provider.
        dir.write("ca.pem", &TestCa::new("Test").pem());
        dir.write("secret", &"0123456789abcdef".repeat(4));
        dir.write(
            "refusing.lua",
            "function envoy_on_request(h) h:respond({ [':status'] = 403 }) end",
        );
        for file in
            ["open", "index.php", "secret.php", "secret/file", "secret/run.php", "docs/index.html"]
        {
            let path = dir.path().join("public").join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, file).unwrap();
        }

        let http = ScriptedServer::start(|call| {
            let mut wire = call.into_reader();
            while let Ok(head) = wire.head() {
                let seen =
                    ["cookie", "forwarded"].map(|name| head.header(name).unwrap_or_default());
                let body = format!("{} {}", head.word(1), seen.join(" "));
                let head = format!(
                    "HTTP/1.1 200 OK\r\ncontent-type: text/css\r\ncache-control: max-age=600\r\ncontent-length: {}",
                    body.len()
                );
                let _ = wire.stream().write_all(format!("{head}\r\n\r\n{body}").as_bytes());
            }
        });
        let php = ScriptedServer::fastcgi(|request| {
            let seen = ["REQUEST_URI", "HTTP_COOKIE"].map(|name| request.param(name));
            format!(
                "content-type: text/css\r\ncache-control: max-age=600\r\n\r\n{}",
                seen.join(" ")
            )
        });
        let refusing =
            ScriptedServer::responding_with("HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n");

        let extensions = Extensions::new().filter("refusing", RefusingFilter);
        Self { dir, http, php, refusing, extensions, server: None }
    }

    /// Checks these tables together with the listener and the pools. Returns the hints too.
    pub(super) fn load(&self, tables: &str) -> Result<(evenkeel_config::Config, String), String> {
        self.load_file(&self.write(tables))
    }

    /// The configuration after it was printed and read again.
    pub(super) fn printed(&self, config: &evenkeel_config::Config) -> evenkeel_config::Config {
        let text = evenkeel_config::to_toml(config);
        let loaded = self.load_file(&self.dir.write("printed.toml", &text));
        loaded.unwrap_or_else(|error| panic!("{error}\n{text}")).0
    }

    /// Starts the balancer with these tables, or reloads it.
    pub(super) async fn serve(&mut self, tables: &str) {
        let config = evenkeel::Config::from_file_with(self.write(tables), self.extensions.clone());
        let result = match &mut self.server {
            Some(server) => server.reload(config),
            None => self.server.insert(Server::new(config)).start().await,
        };
        result.unwrap_or_else(|error| panic!("{error}\n{tables}"));
    }

    /// Requests a path of the site, with these further lines in the head.
    pub(super) fn get(&self, path: &str, fields: &str) -> Response {
        let mut client = Client::connect(self.server.as_ref().unwrap().address().unwrap());
        client.send(format!("GET {path} HTTP/1.1\r\nhost: site.test\r\n{fields}\r\n"));
        client.response("GET")
    }

    /// Whether the second of two users gets the page of the first.
    pub(super) fn shares(&self, path: &str) -> bool {
        self.get(path, "cookie: user=anna\r\n");
        self.get(path, "cookie: user=ben\r\n").text().contains("anna")
    }

    fn load_file(
        &self,
        path: &std::path::Path,
    ) -> Result<(evenkeel_config::Config, String), String> {
        let loaded = evenkeel_server::load_file_with(path, self.extensions.clone());
        loaded
            .map(|(config, hints)| (config, hints.lines().join("\n")))
            .map_err(|error| error.to_string())
    }

    fn write(&self, tables: &str) -> PathBuf {
        let Self { http, php, refusing, .. } = self;
        let text = format!(
            "admin.bind = 'off'
            workers.count = 2
            script.refusing.file = 'refusing.lua'
            firewall.refusing.pool = 'refusing'
            firewall.other.pool = 'app'
            login.staff = {{ openid = 'http://{refusing}', ca = 'ca.pem', client_id = 'a', secret.file = 'secret' }}
            pool.app.targets = ['{http}']
            pool.refusing.targets = ['{refusing}']
            pool.php = {{ targets = ['{php}'], protocol = 'fastcgi' }}

            [listener.main]
            bind = '127.0.0.1:0'
            protocol = 'http'
            http.trust_forwarded = true
            {tables}"
        );
        self.dir.write("evenkeel.toml", &text)
    }
}

/// The site, with these keys and routes. Each route is its path and its keys. If the site hands
/// requests over to the route `next`, it gets that one too.
pub(super) fn site(content: Content, keys: &str, routes: &[[&str; 2]]) -> String {
    let mut text = format!("[site.'site.test']\nlistener = 'main'\n{}\n{keys}\n", content.keys());
    if keys.contains("= 'next'") {
        text += "[[site.'site.test'.route]]\nname = 'next'\nwhen.handed_over = true\n";
    }
    for [path, keys] in routes {
        text += &format!("[[site.'site.test'.route]]\nwhen.path = '{path}'\n{keys}\n");
    }
    text
}
