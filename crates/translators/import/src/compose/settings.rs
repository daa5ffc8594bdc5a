//! Reads Traefik's own settings from where Traefik would.
//!
//! The static settings are those of its file, or else its arguments, or else its variables. They name the
//! files with the dynamic settings, which are Go templates.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_config::{Data, parse_tree};
use evenkeel_docker_labels::escape_name;
use evenkeel_docker_labels::template::{self, Scope};
use evenkeel_translation::syntax::boolean;
use serde_json::Value as Json;

use super::container_files::ContainerFiles;
use super::service::{PublishedPort, Service};
use super::{entries, parse_yaml, scalar};
use crate::statement::{Line, Source, Statement, Status};

const EXTENSIONS: [&str; 3] = [".toml", ".yaml", ".yml"];
/// Where Traefik's image looks for the static settings.
const STATIC_STEMS: [&str; 2] = ["/etc/traefik/traefik", "/traefik"];
/// The ends of the static settings that are lists.
const LISTS: [&str; 3] = [".middlewares", ".trustedips", ".sans"];
const DYNAMIC_TABLES: [&str; 4] = ["http", "tcp", "udp", "tls"];

/// One key, written as labels are: `http.middlewares.a.chain.middlewares`.
pub(super) struct Setting {
    pub(super) key: String,
    pub(super) value: String,
    /// Its only word is the key in lower case. The value may be a secret.
    pub(super) line: Line,
}

/// Static and dynamic settings alike.
pub(super) struct Settings<'s> {
    pub(super) files: ContainerFiles<'s>,
    pub(super) ports: Vec<PublishedPort>,
    pub(super) has_traefik: bool,
    pub(super) all: Vec<Setting>,
    /// Those of the settings, and others that have a note.
    pub(super) lines: Vec<Line>,
    /// The variables of Traefik's container.
    pub(super) environment: BTreeMap<String, Option<String>>,
    /// The routers, services and so on that a file has defined, such as `http.routers.a`.
    objects: BTreeSet<String>,
}

impl Setting {
    pub(super) fn is_true(&self) -> bool {
        boolean(&self.value) == Some(true)
    }

    /// The parts of its key, in lower case.
    pub(super) fn path(&self) -> Vec<&str> {
        self.line.word(0).split('.').collect()
    }

    /// A part of its key as it is written.
    pub(super) fn name(&self, index: usize) -> &str {
        self.key.split('.').nth(index).unwrap_or_default()
    }
}

impl<'s> Settings<'s> {
    pub(super) fn new(source: &'s dyn Source) -> Self {
        let (all, lines, environment, ports, objects) = Default::default();
        let files = ContainerFiles { source, mounts: BTreeMap::new() };
        Self { files, ports, has_traefik: false, all, lines, environment, objects }
    }

    pub(super) fn read(&mut self, name: &str, service: &Service) {
        if std::mem::replace(&mut self.has_traefik, true) {
            let why = "only the first service that runs Traefik is read";
            return self.note(name, "service", Status::Required, why);
        }
        self.environment.clone_from(&service.environment);
        self.files.mounts.clone_from(&service.mounts);
        self.ports.clone_from(&service.ports);

        let arguments = arguments(&service.arguments());
        let static_file = self.static_file(&arguments);
        if let Some(path) = &static_file {
            let content = self.text(path).and_then(|text| parse(path, &text));
            self.add_file(path, content, false);
        } else if arguments.is_empty() {
            self.read_variables(name);
        } else {
            let is_off = |(key, value): &(String, String)| {
                key.eq_ignore_ascii_case("providers.docker") && value == "false"
            };
            let enabled = arguments.into_iter().filter(|argument| !is_off(argument));
            enabled.for_each(|(key, value)| self.add(name, key, value));
        }
        if self.all.is_empty() && static_file.is_none() {
            let why = "Traefik's settings were not found; mount their file";
            self.note(name, "volumes", Status::Closed, why);
        }

        for path in self.dynamic_files() {
            let is_also_static = static_file.as_ref() == Some(&path);
            let content = self.rendered(&path, is_also_static).and_then(|text| parse(&path, &text));
            let content = content.and_then(without_empty_sections);
            self.add_file(&path, content, true);
        }
    }

    /// The settings whose keys begin like this, in lower case.
    pub(super) fn below<'a>(&'a self, start: &str) -> impl Iterator<Item = &'a Setting> {
        self.all.iter().filter(move |setting| setting.line.word(0).starts_with(start))
    }

    pub(super) fn get(&self, key: &str) -> Option<&Setting> {
        self.all.iter().rfind(|setting| setting.key.eq_ignore_ascii_case(key))
    }

    /// The first setting of the Docker provider, if that is enabled.
    pub(super) fn docker_provider(&self) -> Option<&Setting> {
        self.below("providers.docker").next()
    }

    /// Whether a container without `traefik.enable` is served.
    pub(super) fn exposes_by_default(&self) -> bool {
        self.get("providers.docker.exposedbydefault").is_none_or(Setting::is_true)
    }

    fn add(&mut self, location: &str, key: String, value: String) {
        let line = Statement::new(location, &[key.to_lowercase()], None);
        self.lines.push(line.clone());
        self.all.push(Setting { key, value, line });
    }

    fn note(&mut self, location: &str, word: &str, status: Status, why: &str) {
        let line = Statement::new(location, &[word], None);
        line.note(status, why);
        self.lines.push(line);
    }

    fn text(&self, path: &str) -> Result<String, String> {
        self.files.read(path).ok_or_else(|| "there is no such file".to_owned())
    }

    fn static_file(&self, arguments: &[(String, String)]) -> Option<String> {
        let named = arguments.iter().find(|(key, _)| key.eq_ignore_ascii_case("configfile"));
        if let Some((_, path)) = named {
            return Some(path.clone());
        }

        let mut usual =
            STATIC_STEMS.iter().flat_map(|stem| EXTENSIONS.map(|end| format!("{stem}{end}")));
        usual.find(|path| self.files.mounts.contains_key(path) || self.files.read(path).is_some())
    }

    fn read_variables(&mut self, location: &str) {
        for (name, value) in self.environment.clone() {
            if let Some(key) = name.strip_prefix("TRAEFIK_") {
                let value = value.unwrap_or_else(|| format!("${name}"));
                self.add(location, key.to_lowercase().replace('_', "."), value);
            }
        }
    }

    /// The paths of the files of the file provider.
    fn dynamic_files(&self) -> Vec<String> {
        let Some(folder) = self.get("providers.file.directory") else {
            return Vec::from_iter(
                self.get("providers.file.filename").map(|one| one.value.clone()),
            );
        };

        let mut paths = self.files.below(&folder.value).unwrap_or_else(|| {
            folder
                .line
                .note(Status::Closed, "Traefik's files cannot be read; mount them from a folder");
            Vec::new()
        });
        paths.retain(|path| EXTENSIONS.iter().any(|end| path.to_lowercase().ends_with(end)));
        paths
    }

    /// The text of a dynamic file, with the values of its templates.
    fn rendered(&mut self, path: &str, is_also_static: bool) -> Result<String, String> {
        let text = self.text(path)?;
        let lines =
            text.lines().map(|line| if line.trim_start().starts_with('#') { "" } else { line });
        let text = lines.collect::<Vec<_>>().join("\n");

        let mut used = BTreeMap::new();
        let mut env = |variable: &str| {
            let value = self.environment.get(variable).cloned().flatten();
            used.insert(variable.to_owned(), value.is_some());
            Some(value.unwrap_or_default())
        };
        let mut scope = Scope { fields: &|_| None, labels: &Json::Null, env: &mut env };
        let rendered = template::render(&text, &mut scope);

        let name = self.files.name(path);
        for (variable, is_set) in used {
            let (status, why) = match is_set {
                true => (Status::Changed, "the output has the value of this variable; if it is a secret, keep the output private".to_owned()),
                false => (Status::Required, format!("the variable {variable} is not set in Traefik's container")),
            };
            self.note(&name, &format!("${variable}"), status, &why);
        }

        // The `defaultRule` of a static file fails as a template. Traefik then reads no routers from it.
        let has_only_static =
            |content: Json| DYNAMIC_TABLES.iter().all(|name| content[name].is_null());
        match rendered {
            Err(_) if is_also_static && parse(path, &text).is_ok_and(has_only_static) => Ok(text),
            rendered => rendered.map_err(|error| error.to_string()),
        }
    }

    /// Traefik ignores the static tables in a dynamic file, and the reverse.
    fn add_file(&mut self, path: &str, content: Result<Json, String>, is_dynamic: bool) {
        let file = &self.files.name(path);
        let content = content.unwrap_or_else(|why| {
            let why = format!("this file may restrict access, and cannot be read: {why}");
            self.note(file, "file", Status::Closed, &why);
            Json::Null
        });

        for (name, table) in content.as_object().into_iter().flatten() {
            match (DYNAMIC_TABLES.contains(&&*name.to_lowercase()), is_dynamic) {
                (true, true) => self.add_objects(file, name, table),
                (false, false) => self.add_tree(file, name.clone(), table),
                _ => {}
            }
        }
    }

    /// `table` has routers, services and so on, each by its name.
    fn add_objects(&mut self, file: &str, protocol: &str, table: &Json) {
        for (kind, objects) in table.as_object().into_iter().flatten() {
            let Json::Object(objects) = objects else {
                self.add_tree(file, format!("{protocol}.{kind}"), objects);
                continue;
            };

            for (name, object) in objects {
                let name = escape_name(name);
                let key = format!("{protocol}.{kind}.{name}");
                if self
                    .objects
                    .insert(format!("{}.{name}", format!("{protocol}.{kind}").to_lowercase()))
                {
                    self.add_tree(file, key, object);
                } else {
                    self.note(file, &key, Status::Unneeded, "an earlier file defines it");
                }
            }
        }
    }

    fn add_tree(&mut self, file: &str, key: String, value: &Json) {
        match value {
            // As in `compress: {}`.
            Json::Object(map) if map.is_empty() => self.add(file, key, "true".to_owned()),
            // A key without a value enables one of these, and is an empty section otherwise.
            Json::Null
                if [".docker", ".http.tls", ".compress"].iter().any(|end| key.ends_with(end)) =>
            {
                self.add(file, key, "true".to_owned());
            }
            Json::Null if !key.to_lowercase().contains(".customre") => {}
            Json::Object(map) => {
                map.iter()
                    .for_each(|(name, value)| self.add_tree(file, format!("{key}.{name}"), value));
            }
            Json::Array(list) if list.iter().any(Json::is_object) => {
                for (index, value) in list.iter().enumerate() {
                    self.add_tree(file, format!("{key}[{index}]"), value);
                }
            }
            Json::Array(_) => self.add(file, key, entries(value).join(",")),
            _ => self.add(file, key, scalar(value)),
        }
    }
}

/// The line for a key that no single setting leads to.
pub(super) fn implied() -> Line {
    Statement::new("Traefik", &["default"], None)
}

/// Reads `--key=value`, `--key value` and `--key`.
fn arguments(command: &[String]) -> Vec<(String, String)> {
    let mut all: Vec<(String, String)> = Vec::new();
    let mut words = command.iter().peekable();
    while let Some(word) = words.next() {
        let Some(setting) = word.strip_prefix("--") else { continue };
        let (key, value) = match setting.split_once('=') {
            Some(pair) => pair,
            None => {
                (setting, words.next_if(|next| !next.starts_with("--")).map_or("true", |next| next))
            }
        };

        // `--key[0]=a --key[1]=b` and `--key=a --key=b` are the same as `--key=a,b`.
        let list = match key.strip_suffix(']').and_then(|own| own.rsplit_once('[')) {
            Some((list, _)) => Some(list),
            None => LISTS.iter().any(|end| key.to_lowercase().ends_with(end)).then_some(key),
        };
        match all
            .iter_mut()
            .find(|(known, _)| list.is_some_and(|list| known.eq_ignore_ascii_case(list)))
        {
            Some((_, values)) => *values = format!("{values},{value}"),
            None => all.push((list.unwrap_or(key).to_owned(), value.to_owned())),
        }
    }
    all
}

/// Traefik rejects all its dynamic files if one has a section without content.
fn without_empty_sections(content: Json) -> Result<Json, String> {
    let is_empty =
        |table: &Json| table.as_object().is_some_and(|all| all.values().all(Json::is_null));

    for name in DYNAMIC_TABLES {
        let inner = content[name].as_object().into_iter().flatten();
        let mut tables = inner.map(|(kind, table)| (format!("{name}.{kind}"), table));
        let own = is_empty(&content[name]).then(|| name.to_owned());

        if let Some(key) = own.or_else(|| Some(tables.find(|(_, table)| is_empty(table))?.0)) {
            return Err(format!("Traefik rejects the empty section `{key}`; remove it"));
        }
    }
    Ok(content)
}

fn parse(name: &str, text: &str) -> Result<Json, String> {
    if !name.to_lowercase().ends_with(EXTENSIONS[0]) {
        return if text.trim().is_empty() { Ok(Json::Null) } else { parse_yaml(text) };
    }
    let table = parse_tree(text, name).map_err(|problems| problems.lines().concat())?;
    Ok(to_json(&Data::Table(table)))
}

fn to_json(data: &Data) -> Json {
    match data {
        Data::Table(table) => {
            table.members().iter().map(|one| (&one.name, to_json(&one.value.data))).collect()
        }
        Data::Array(entries) => entries.iter().map(|entry| to_json(&entry.data)).collect(),
        Data::String(text) => text.as_str().into(),
        Data::Integer(number) => number.to_string().into(),
        other => other.as_bool().into(),
    }
}
