//! Translations as `config` reads them and `route` decides by them. Those beside the real programs
//! are in `tests/e2e/real`.

mod access;
mod address_files;
mod balancing;
mod bandwidth;
mod caches;
mod certbot;
mod completeness;
mod kept;
mod notes;
mod set_ups;
mod settings;
mod size;
mod switching;
mod validity;

use evenkeel_config::{Config, EmptySource, ServedFolder};

use crate::{Dialect, Error, Source, SourceConfig, Translation};

/// Has a file that includes itself, a page, and an HTTP response.
struct Files;

impl Source for Files {
    fn files(&self, pattern: &str) -> Result<Vec<(String, String)>, Box<dyn std::error::Error>> {
        if pattern == "/etc/*.conf" {
            return Ok([self.files("/etc/denied.conf")?, self.files("/etc/port.conf")?].concat());
        }
        let text = match pattern {
            "compose.yaml" => "services: { proxy: { image: traefik } }",
            "itself" => "include itself;",
            "plain.list" => "# default\na.pem [alpn h2,http/1.1]\nb.pem [] b.test",
            "mutual.list" => "a.pem [alpn h2 verify required ca-file ca.pem] a.test",
            "/etc/bad.lst" | "/srv/bad.lst" | "/etc/good.lst" => "# none\n192.0.2.1",
            "/etc/denied.conf" | "blocked/*" => "deny 192.0.2.1;",
            "/etc/nested.conf" => "include blocked/*;",
            "/etc/all.lst" => "::/0",
            "/etc/port.conf" => "add_header x-port $server_port;",
            "/srv/50x.html" => "<p>Sorry</p>",
            "robots.http" => "HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\nDisallow: /",
            _ => return Ok(Vec::new()),
        };
        Ok(vec![(pattern.to_owned(), text.to_owned())])
    }

    fn absolute(&self, path: &str) -> String {
        path.to_owned()
    }

    fn is_local_host(&self, host: &str) -> bool {
        host.ends_with(".localhost")
    }

    fn is_folder(&self, path: &str) -> bool {
        path == "/usr/share/nginx/html"
    }

    fn env(&self, name: &str) -> Option<String> {
        (name == "STAGE").then(|| "test".to_owned())
    }
}

/// Has no files, but every folder can be served.
struct AnyFolder;

impl evenkeel_config::Source for AnyFolder {
    fn include(&self, pattern: &str) -> Result<evenkeel_config::Files<'_>, String> {
        EmptySource.include(pattern)
    }

    fn env(&self, _: &str) -> Option<String> {
        None
    }

    fn secret_file(&self, path: &str) -> Result<String, String> {
        EmptySource.secret_file(path)
    }

    fn authorities(&self, _: Option<&str>) -> Result<String, String> {
        Ok(include_str!("validation/stand-in-ca.pem").to_owned())
    }

    fn data_file(&self, path: &str) -> (std::path::PathBuf, Result<Vec<u8>, String>) {
        (path.into(), Ok("192.0.2.1".into()))
    }

    fn served_folder(&self, path: &str) -> Result<ServedFolder, String> {
        Ok(ServedFolder { path: path.into(), problem: None })
    }
}

fn translate(dialect: Dialect, text: &str) -> Result<Translation, Error> {
    SourceConfig { dialect, name: "f", text, source: &Files, left_out: &[] }.translate()
}

/// A translation that must be valid.
fn checked(dialect: Dialect, text: &str) -> (Translation, Config) {
    let translation = translate(dialect, text).unwrap();
    let load = |toml: &str| {
        let config = evenkeel_config::load(toml, "result", &AnyFolder);
        config.unwrap_or_else(|problems| panic!("{text}\n{toml}\n{problems}"))
    };

    load(&translation.brief_toml);
    let config = load(&translation.toml);
    (translation, config)
}

/// A whole configuration around some lines.
fn around(dialect: Dialect, lines: &str) -> String {
    match dialect {
        Dialect::Haproxy => format!("listen web\nbind :80\nmode http\n{lines}\nserver last z:80\n"),
        Dialect::Nginx => format!("server {{ location / {{ proxy_pass http://z; }}\n{lines} }}"),
        Dialect::Caddy => format!(":80 {{\n{lines}\nreverse_proxy z\n}}"),
        Dialect::Pen => format!("pen 80 z\n{lines}"),
    }
}
