//! Lua scripts beside the other features.

mod bodies;
mod calls;
mod envoy;
mod guards;
mod keys;
mod operation;
mod recovery;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, Response, TempDir, WAIT_TIMEOUT, wait_until,
};

use crate::support::start;

/// The files of scripts.
pub(crate) struct Scripts(TempDir);

impl Scripts {
    pub(crate) fn new() -> Self {
        Self(TempDir::new())
    }

    /// Saves a script, and returns its table. Each function has its statements on one line, 1 or 2, and its
    /// argument is `h`. Without statements, it is not defined.
    pub(crate) fn table(&self, name: &str, on_request: &str, on_response: &str) -> String {
        let function = |what: &str, statements: &str| match statements {
            "" => String::new(),
            _ => format!("function envoy_on_{what}(h) {} end", statements.replace('\n', " ")),
        };
        let code =
            format!("{}\n{}", function("request", on_request), function("response", on_response));

        let path = self.0.write(&format!("{name}.lua"), &code);
        format!("\n[script.{name}]\nfile = '{}'\n", path.display())
    }
}

/// All requests pass the script `own` on their way to this target. Its table is the last one.
fn through(target: impl std::fmt::Display, table: &str) -> Config {
    Config::http().workers(1).target(target).listener("scripts = 'own'").append(table)
}

/// `fields` are separated by ` | `.
fn send(proxy: &Evenkeel, line: &str, fields: &str, body: &str) -> Response {
    let fields: String =
        fields.split(" | ").filter(|it| !it.is_empty()).flat_map(|it| [it, "\r\n"]).collect();
    let mut client = Client::connect(proxy.web());
    client.send(format!("{line} HTTP/1.1\r\nhost: a.test\r\n{fields}\r\n{body}"));
    client.response(line.split(' ').next().unwrap())
}

fn get(proxy: &Evenkeel, path: &str, fields: &str) -> Response {
    send(proxy, &format!("GET {path}"), fields, "")
}

#[track_caller]
fn assert_logged(proxy: &Evenkeel, text: &str) {
    assert!(proxy.wait_stderr(text, WAIT_TIMEOUT).is_some(), "no {text:?} in\n{}", proxy.stderr());
}
