//! A load that reuses the running configuration has the result of a fresh load.

use std::any::Any;
use std::collections::BTreeSet;

use evenkeel_test_size::test_size;
use evenkeel_types::SplitMix64;

use super::*;
use crate::{Files, ServedFolder, to_toml};

/// The running configuration, and files and variables whose content changes with `version`.
pub(crate) struct Surroundings<'c> {
    pub(crate) running: Option<&'c Config>,
    pub(crate) version: usize,
}

impl Source for Surroundings<'_> {
    fn include(&self, pattern: &str) -> Result<Files<'_>, String> {
        EmptySource.include(pattern)
    }

    fn env(&self, _: &str) -> Option<String> {
        Some(format!("10.0.0.{}:80", self.version))
    }

    fn secret_file(&self, _: &str) -> Result<String, String> {
        Ok(self.version.to_string().repeat(32))
    }

    fn script_file(&self, _: &str) -> Result<Option<String>, String> {
        Ok(Some(format!("function envoy_on_request() end -- {}", self.version)))
    }

    fn served_folder(&self, path: &str) -> Result<ServedFolder, String> {
        Ok(ServedFolder { path: format!("{path}/{}", self.version).into(), problem: None })
    }

    fn attachments(&self) -> Vec<&dyn Any> {
        self.running.iter().map(|config| *config as _).collect()
    }
}

const POLICIES: &[&str] = &[
    "",
    "allow = '10.0.0.0/8'",
    "internal = true",
    "cache = true",
    "cache.ttl = '1m'",
    "headers.request.set = { a = '1', b = '2' }",
    "headers.request.set = { b = '2', a = '1' }",
    "rate_limit = { rate = '1/s', shared = true }",
    "jwt.secret.file = 'secret'",
    "files.root = '/www'",
    "rewrite.add_prefix = '/x'\ndeny = '10.0.0.1'",
    "scripts = 'edit'",
    "snippets = 'common'",
    "mirror.pool = 'other'",
    "name = 'twice'",
    "order = 1",
];

const TARGETS: &[&str] = &[
    "targets = ['10.0.0.1:80']",
    "targets = ['10.0.0.1:80', '10.0.0.2:80']",
    "targets = ['${TARGET}']",
    "targets = ['10.0.0.1:3306']\nhealth = true",
    "targets = ['10.0.0.1:80']\naffinity = { by = 'cookie', secret.file = 'secret' }",
];

const ACTIONS: &[&str] = &[
    "pool = 'app'",
    "pool = 'other'",
    "split = { app = 1, other = 1 }",
    "respond = { status = 200, file = 'page.txt' }",
];

/// The alternatives for each part of a file. The first ones together are valid.
const PARTS: &[&[&str]] = &[
    &["", "# A comment moves every position."],
    &["[sync]\nbind = '127.0.0.1:7000'\npeers = '127.0.0.1:7001'\nsecret.file = 'secret'", ""],
    &["[script.edit]\nfile = 'edit.lua'", ""],
    &["[snippet.common]\nmax_requests = 1", "[snippet.common]\nmax_requests = 2"],
    &["[pool.other]\ntargets = ['10.0.0.1:80']", ""],
    &["[pool.app]"],
    TARGETS,
    &["[listener.web]\nbind = ':80'\nprotocol = 'http'"],
    &["", "compress = true", "max_connections = 9", "jwt.secret.file = 'secret'"],
    &["[[listener.web.route]]"],
    &[
        "when.path = '/a'",
        "when.host = 'a.example.com'",
        "when = { host = 'a.example.com', path = '/b' }",
    ],
    ACTIONS,
    POLICIES,
    &["[listener.second]\nbind = ':81'"],
    &["protocol = 'http'", "protocol = 'tcp'"],
    &["[[listener.second.route]]\npool = 'app'"],
    &["when.host = 'b.example.com'", "when.path = '/a'"],
    &["[site.'http://a.example.com']", "[site.'http://c.example.com']"],
    &["", "aliases = 'b.example.com'", "aliases = 'd.example.com'"],
    TARGETS,
    POLICIES,
    &["route = [{ when.path = '/a/**', cache = true }, { when.path = '/c', pool = 'other' }]", ""],
    &["[site.'http://b.example.com']"],
    TARGETS,
    POLICIES,
    &["[[site.'http://b.example.com'.route]]\nwhen.path = '/a/**'"],
    POLICIES,
];

/// The labels of the routes and the names of the pools that `new` does not share with `old`.
fn read_again(old: &Config, new: &Config) -> Vec<String> {
    let old_routes = old.listeners.iter().flat_map(|listener| listener.routes());
    let old_routes: BTreeSet<_> = old_routes.map(Arc::as_ptr).collect();
    let old_pools: BTreeSet<_> = old.pools.iter().map(Arc::as_ptr).collect();

    let mut names = Vec::new();
    for route in new.listeners.iter().flat_map(|listener| listener.routes()) {
        if !old_routes.contains(&Arc::as_ptr(route)) {
            names.push(format!("route {}", route.label));
        }
    }
    for pool in &new.pools {
        if !old_pools.contains(&Arc::as_ptr(pool)) {
            names.push(format!("pool {}", pool.name));
        }
    }
    names
}

#[test]
fn random_changes_give_the_configuration_problems_and_hints_of_a_fresh_load() {
    let mut valid_texts = BTreeSet::new();
    let mut rejections = 0;

    for seed in 0..test_size(4, 10) {
        let mut random = SplitMix64::new(seed);
        let mut choose = |count: usize| random.next_u64() as usize % count;
        let mut applied: Vec<_> = PARTS.iter().map(|part| part[0]).collect();
        let mut running = Config::default();

        for _ in 0..60 {
            let mut parts = applied.clone();
            for _ in 0..3 {
                let index = choose(PARTS.len());
                parts[index] = PARTS[index][choose(PARTS[index].len())];
            }
            let text = parts.join("\n");
            let version = 1 + choose(2);

            let fresh = load_with_hints(&text, "test", &Surroundings { running: None, version });
            let reused =
                load_with_hints(&text, "test", &Surroundings { running: Some(&running), version });
            assert_eq!(reused, fresh, "seed {seed}:\n{text}");

            let Ok((config, _)) = reused else {
                rejections += 1;
                continue;
            };
            assert_eq!(to_toml(&config), to_toml(&fresh.unwrap().0), "seed {seed}");

            valid_texts.extend(parts.iter().copied());
            applied = parts;
            running = config;
        }
    }

    assert!(rejections > 20, "{rejections}");
    for text in [POLICIES, TARGETS, ACTIONS].concat() {
        assert!(valid_texts.contains(text), "never valid: {text}");
    }
}

pub(crate) fn sites(numbers: impl IntoIterator<Item = usize>) -> String {
    let site = |number| {
        format!(
            "[site.'http://s{number}.test']\ntargets = ['10.0.0.1:80']\nallow = '10.0.0.0/8'\n\
             health = '/up'\nroute = [{{ when.path = '/api/**', compress = true }}]\n"
        )
    };
    numbers.into_iter().map(site).collect()
}

pub(crate) fn reload(running: &Config, text: &str) -> Config {
    load(text, "test", &Surroundings { running: Some(running), version: 1 }).unwrap()
}

#[test]
fn adding_a_site_reads_only_that_site() {
    let first = reload(&Config::default(), &sites(2..50));
    let second = reload(&first, &sites(1..50));
    let third = reload(&second, &sites(0..50));

    assert_eq!(read_again(&first, &second), ["route s1.test", "route s1.test_api", "pool s1.test"]);
    assert_eq!(read_again(&second, &third), ["route s0.test", "route s0.test_api", "pool s0.test"]);
}

#[test]
fn removed_site_is_not_kept() {
    let first = reload(&Config::default(), &sites(0..2));
    let pool = Arc::downgrade(&first.pools[0]);
    let route = Arc::downgrade(&first.listeners[0].routes()[0]);

    let _second = reload(&first, &sites(1..2));
    drop(first);

    assert_eq!((pool.strong_count(), route.strong_count()), (0, 0));
}
