//! `route set … --save` and a reload, for routes that share a table with their site or a snippet.

use super::recording::{Run, Step};
use super::world::World;
use crate::{admin_url, command};

/// The places of one table's keys, and the edits that are tried in each combination of them.
struct Table {
    of_site: &'static [&'static str],
    of_route: &'static [&'static str],
    of_snippet: &'static str,
    edits: &'static [&'static str],
}

const TABLES: [Table; 4] = [
    Table {
        of_site: &["", "cache = { ttl = '1m', store_despite = 'credentials' }"],
        of_route: &["", "cache = true", "cache.ttl = '1m'"],
        of_snippet: "cache.store_despite = 'credentials'",
        edits: &["cache.ttl=5m", "cache.ttl=", "cache=false"],
    },
    Table {
        of_site: &["jwt = { public_key = '{files}/key.pem', audience = 'shop', optional = true }"],
        of_route: &["", "jwt = true", "jwt = false"],
        of_snippet: "jwt.optional = true",
        edits: &["jwt.headers.x-user=sub", "jwt.optional=", "headers.request.set.x-tag=1"],
    },
    Table {
        of_site: &["", "cors.origins = 'https://one.test'"],
        of_route: &["", "cors = true"],
        of_snippet: "cors.origins = 'https://two.test'",
        edits: &["cors.max_age=5m"],
    },
    Table {
        of_site: &["allow = '127.0.0.2'\nheaders.request.set.x-tag = '1'"],
        of_route: &["", "skip_guards = 'allow'"],
        of_snippet: "headers.request.set.x-preview = '1'",
        edits: &["headers.request.set.x-preview=2", "deny=127.0.0.3"],
    },
];

const UNRELATED_SNIPPET: &str = "security_headers = true";

pub(super) fn run_all() -> Vec<Run> {
    let mut world = World::new();
    let mut runs = Vec::new();

    for table in &TABLES {
        for config in table.configs() {
            runs.extend(table.edits.iter().map(|edit| run(&mut world, &config, edit)));
        }
    }
    runs
}

impl Table {
    fn configs(&self) -> Vec<String> {
        let snippet = |keys| format!("snippets = 'usual'\n[snippet.usual]\n{keys}\n");
        let snippets = [String::new(), snippet(UNRELATED_SNIPPET), snippet(self.of_snippet)];
        let mut configs = Vec::new();

        for of_site in self.of_site {
            for of_route in self.of_route {
                configs.extend(snippets.iter().map(|snippet| {
                    format!(
                        "[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n\
                         [site.'{{host}}']\nlistener = 'web'\ntargets = ['{{a}}']\n{of_site}\n\
                         [[site.'{{host}}'.route]]\nname = 'docs'\nwhen.path = '/docs/**'\n{of_route}\n{snippet}"
                    )
                }));
            }
        }
        configs
    }
}

fn run(world: &mut World, config: &str, edit: &str) -> Run {
    let input = format!("{config}route set web docs {edit} --save");
    let host = world.new_host();
    let loaded = world.load(config, &host);
    if loaded.status != 200 {
        return Run { input, steps: Vec::new(), diagnostics: loaded.text() };
    }

    let api = admin_url(&world.proxy);
    let output =
        command(&["route", "set", "web", "docs", edit, "--save", "--api", &api]).output().unwrap();
    let result = format!("exit code {}", output.status.code().unwrap());
    let mut steps = vec![Step { name: "route set".to_owned(), result }];

    // The second request for a URL shows whether the route caches.
    steps.extend(world.send_all(&host, &["/docs/edited"; 2]));
    let reload = world.reload();
    steps.push(Step { name: "reload".to_owned(), result: reload.status.to_string() });
    steps.extend(world.send_all(&host, &["/docs/reloaded"; 2]));

    Run { input, steps, diagnostics: reload.text() }
}
