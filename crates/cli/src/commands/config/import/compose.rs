//! `evenkeel import compose`: reports what the labels in Compose files become.

use std::path::Path;

use evenkeel_config::Source as _;
use evenkeel_config::contribution::Contributions;
use evenkeel_import::{ComposeImport, LabelReport, Note};
use evenkeel_server::{FileSource, LoadError, load_file, load_text};
use evenkeel_telemetry::humanize::plural;

use super::{Folder, bad, report};
use crate::cli::ImportArgs;
use crate::exit::Exit;
use crate::output::{self, CliError};

pub(super) fn run(arguments: &ImportArgs) -> Result<Exit, CliError> {
    if arguments.prove {
        return Err(CliError::usage("--prove is not available for `import compose`"));
    }

    let files = arguments.file.iter().chain(&arguments.more_files);
    let files: Vec<_> = files.map(|file| file.to_string_lossy()).collect();
    let files: Vec<&str> = files.iter().map(AsRef::as_ref).collect();
    if files.is_empty() {
        return Err(CliError::usage("name a Compose file, without `--`"));
    }
    let import =
        ComposeImport::read(&files, &Folder::current()?).map_err(|error| bad(error.to_string()))?;

    // After a configuration, the report is a comment, so that the output can be saved.
    let translation = &import.translation;
    let mut margin = "";
    if import.has_traefik {
        output::print(if arguments.annotate {
            &translation.toml
        } else {
            &translation.brief_toml
        })?;
        output::print("\n# What the labels become:\n")?;
        margin = "# ";
    }

    let loaded = match &arguments.config {
        Some(path) => load_file(path).map(|(config, _)| config),
        None => load_text(&import.toml_without_secrets, Path::new("<result>"))
            .map_err(LoadError::Problems),
    };
    let config = match loaded {
        Ok(config) => config,
        Err(error) => return output::config_error(error),
    };
    let docker = config.docker.as_ref().filter(|docker| docker.traefik_labels);
    let docker = docker
        .ok_or_else(|| bad("the configuration needs docker.traefik_labels = true".to_owned()))?;

    let sources = Contributions::new(|| FileSource::here().authorities(None));
    let LabelReport { mut lines, mut notes } =
        LabelReport::new(&config, docker, &import.containers, sources);
    if !import.has_traefik {
        lines.extend(
            translation.notes.iter().map(|note| format!("problem: {} ({})", note.why, note.quote)),
        );
    }
    for line in &lines {
        let line = format!("{margin}{}", line.replace(char::is_control, " "));
        output::print(&format!("{}\n", line.trim_end()))?;
    }

    // The report on the labels is long, so what needs a decision is repeated.
    notes.retain(|note| note.status.needs_decision());
    notes.extend_from_slice(&translation.notes);
    notes.sort();
    if import.has_traefik {
        output::eprint(&report(&notes));
    }
    verdict(&notes)
}

fn verdict(notes: &[Note]) -> Result<Exit, CliError> {
    match notes.iter().filter(|note| note.status.needs_decision()).count() {
        0 => Ok(Exit::Ok),
        count => Err(CliError::failed(format!(
            "not everything would be served as before: {}",
            plural(count, "problem")
        ))),
    }
}
