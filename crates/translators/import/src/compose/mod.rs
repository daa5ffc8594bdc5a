//! Compose projects that Traefik serves.
//!
//! Their labels are translated at run time, so this only describes the containers, and translates
//! Traefik's own settings.
//!
//! ```text
//! files ──▶ project ──▶ services ─┬─▶ containers, for a report on their labels
//!                                 └─▶ Traefik's settings ──▶ draft
//! ```

mod certificates;
mod container_files;
mod entry_points;
mod project;
mod routers;
mod service;
mod settings;
mod streams;
#[cfg(test)]
mod tests;
mod translation;
mod variables;

use serde_json::Value as Json;

use self::project::Project;
use self::routers::Router;
use self::settings::Settings;
use self::streams::Streams;
use crate::draft::Translation;
use crate::statement::{Error, Source};
use crate::validation;

/// What some Compose projects become.
#[derive(Debug)]
pub struct ComposeImport {
    /// As Docker would list them.
    pub containers: Vec<Json>,
    /// Whether a service runs Traefik. Otherwise the configuration has the usual listeners.
    pub has_traefik: bool,
    /// The configuration that replaces Traefik's.
    pub translation: Translation,
    /// The same without certificates and tokens, which a report on the labels does not need.
    pub toml_without_secrets: String,
}

impl ComposeImport {
    /// Reads the main file of each project.
    ///
    /// # Errors
    /// If a Compose file cannot be read, or a setting of Traefik has a value that we reject.
    pub fn read(files: &[&str], source: &dyn Source) -> Result<Self, Error> {
        let mut containers: Vec<Json> = Vec::new();
        let mut settings = Settings::new(source);

        for file in files {
            let project = Project::read(file, source)?;
            for (name, service) in &project.services {
                let mut container = service.container(name, &project.name);
                // Several projects may each have a service `app`.
                if containers.iter().any(|other| other["Names"] == container["Names"]) {
                    container["Names"] = [format!("{}-{name}", project.name)].into();
                }
                containers.push(container);

                if service.runs_traefik() {
                    settings.read(name, service);
                }
            }
            settings.lines.extend(project.lines);
        }

        let routers = Router::all("http", &settings, &containers);
        let mut streams = Streams::new(&settings, &containers);
        let mut draft = translation::draft(&settings, &routers, &mut streams);
        let with_listeners = streams.finish();
        draft.add_defaults_of("traefik");

        // Both texts are loaded, so each must be valid.
        let main_file = files.first().unwrap_or(&"");
        let toml_without_secrets = certificates::stand_in(&mut draft, main_file)?;

        certificates::add(&settings, &routers, &mut draft);
        validation::make_valid(&mut draft, main_file)?;

        with_listeners.into_iter().for_each(|at| streams::remove_labels(&mut containers[at]));
        let translation = draft.finish("Traefik", &settings.lines);
        Ok(Self {
            containers,
            has_traefik: settings.has_traefik,
            translation,
            toml_without_secrets,
        })
    }
}

fn parse_yaml(text: &str) -> Result<Json, String> {
    // As in Compose, `on` and `no` are strings.
    let options = serde_saphyr::options! { strict_booleans: true };
    let parsed = serde_saphyr::from_str_with_options(text, options);
    // The further lines quote the file, which may have secrets.
    parsed.map_err(|error| {
        let message = error.to_string();
        let first = message.lines().next().unwrap_or_default().trim_start_matches("error: ");
        // That advice is for programmers.
        first.split(", set DuplicateKeyPolicy").next().unwrap_or_default().to_owned()
    })
}

/// The entries of a list, those of a map as `KEY=VALUE`, or the words of a text.
fn entries(value: &Json) -> Vec<String> {
    let pair = |(key, value): (&String, &Json)| match value {
        Json::Null => key.clone(),
        _ => format!("{key}={}", scalar(value)),
    };
    match value {
        Json::Array(list) => list.iter().map(scalar).collect(),
        Json::Object(map) => map.iter().map(pair).collect(),
        other => shlex::split(&scalar(other)).unwrap_or_default(),
    }
}

/// The entries of a list, or a single value.
fn one_or_list(value: &Json) -> &[Json] {
    match value {
        Json::Array(list) => list,
        Json::Null => &[],
        only => std::slice::from_ref(only),
    }
}

fn scalar(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

/// The text of a file, if it exists.
fn read_file(path: &str, source: &dyn Source) -> Option<String> {
    Some(source.files(path).ok()?.pop()?.1)
}
