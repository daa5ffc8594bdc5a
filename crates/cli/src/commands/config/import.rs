//! `evenkeel import`: the configuration of another balancer as ours, on standard output.

mod activity;
mod aspects;
mod compose;
mod experiments;
mod hidden_files;
mod kept;
mod links;
mod message;
mod observe;
mod original;
mod pages;
mod probes;
mod prove;
mod retries;
mod switch;
mod targets;
mod visits;

use std::path::{Path, PathBuf};

use evenkeel_config::{CertificateName, Source as _};
use evenkeel_import::{Dialect, KeptOriginal, Note, Source, SourceConfig, Status};
use evenkeel_server::{FileSource, LoadError, load_text};
use evenkeel_telemetry::humanize::{cause, plural};
use evenkeel_types::shell_word;

use crate::cli::ImportArgs;
use crate::commands::config::check::summary;
use crate::exit::Exit;
use crate::output::{self, CliError};

/// Prints the result even if it has problems, so that the user can fix them there.
pub(crate) fn run(import: &ImportArgs) -> Result<Exit, CliError> {
    if import.keep_original.is_some() && matches!(import.dialect(), None | Some(Dialect::Pen)) {
        return Err(CliError::usage("--keep-original is only for nginx, haproxy and caddy"));
    }
    let Some(dialect) = import.dialect() else { return compose::run(import) };
    if !import.more_files.is_empty() {
        return Err(CliError::usage(
            "name only the main file; the files that it includes are read too",
        ));
    }
    if import.config.is_some() {
        return Err(CliError::usage("--config is only for `import compose`"));
    }

    if let Some(path) = &import.keep_original {
        switch::check_path(path)?;
        import.file.as_deref().map_or(Ok(()), switch::check_path)?;
        // The script of an earlier import must not outlast one that fails.
        switch::remove_script(path)?;
    }

    let (folder, name, text) = read(import)?;
    let original =
        SourceConfig { dialect, name: &name, text: &text, source: &folder, left_out: &[] };
    let earlier_copy = import.keep_original.as_deref().map(kept::earlier_copy);
    let kept = earlier_copy.map(|earlier| original.keep_original(&earlier));
    let kept = kept.transpose().map_err(|error| bad(error.to_string()))?;
    for renewal in kept.iter().flat_map(|kept| &kept.renewals) {
        switch::check_path(renewal.file.as_ref())?;
    }
    let translation = match &kept {
        Some(kept) => kept.translation.clone(),
        None => original.translate().map_err(|error| bad(error.to_string()))?,
    };

    let toml = if import.annotate { &translation.toml } else { &translation.brief_toml };
    output::print(toml)?;
    output::eprint(&report(&translation.notes));
    let config = match load_text(toml, Path::new("<result>")) {
        Ok(config) => config,
        Err(problems) => return output::config_error(LoadError::Problems(problems)),
    };
    output::eprint(&format!("the result is valid: {}\n", summary(&config)));

    let kept = kept.as_ref().zip(import.keep_original.as_deref());
    if let Some((kept, path)) = kept {
        kept::write_copy(kept, dialect, path)?;
    }
    if import.prove {
        prove_translated_servers(&original, kept.map(|(kept, _)| kept), &folder)?;
    }
    check_decisions(&translation.notes)?;

    if let Some((kept, path)) = kept {
        let file = folder.0.join(&name);
        switch::Switch { kept, dialect, original: &file, copy: path, toml, config: &config }
            .finish()?;
    }
    Ok(Exit::Ok)
}

/// A server that is left to the original is compared by the script that switches.
fn prove_translated_servers(
    original: &SourceConfig<'_>,
    kept: Option<&KeptOriginal>,
    folder: &Folder,
) -> Result<(), CliError> {
    let Some(kept) = kept.filter(|kept| !kept.servers.is_empty()) else {
        return prove::run(original, &folder.0);
    };

    let program = original.dialect.program();
    output::eprint(&format!("not compared: the servers that are left to {program}\n"));
    if kept.is_all_kept {
        return Ok(());
    }
    prove::run(&SourceConfig { left_out: &kept.blocks, ..*original }, &folder.0)
}

fn check_decisions(notes: &[Note]) -> Result<(), CliError> {
    for (status, effect) in
        [(Status::Closed, "rejects requests"), (Status::Required, "is incomplete")]
    {
        let count = notes.iter().filter(|note| note.status == status).count();
        if count > 0 {
            return Err(CliError::failed(format!(
                "the result {effect} because of {} marked `{}`; translate by hand what you need",
                plural(count, "line"),
                status.as_str()
            )));
        }
    }
    Ok(())
}

fn bad(message: String) -> CliError {
    CliError { exit: Exit::BadConfig, message }
}

/// The folder, name and text of the original.
fn read(import: &ImportArgs) -> Result<(Folder, String, String), CliError> {
    let here = Folder::current()?;
    let Some(file) = &import.file else {
        if import.dialect() != Some(Dialect::Pen) {
            return Err(CliError::usage(
                "only pen is configured by arguments; name a file, without `--`",
            ));
        }
        let words = import.arguments.iter().skip_while(|word| *word == "pen");
        let quoted: String = words.map(|word| format!(" {}", shell_word(word))).collect();
        return Ok((here, "arguments".to_owned(), format!("pen{quoted}")));
    };
    let files =
        here.files(&file.to_string_lossy()).map_err(|why| bad(format!("cannot read {why}")))?;
    let [(_, text)] = <[_; 1]>::try_from(files)
        .map_err(|_| bad(format!("cannot read {}: there is no such file", file.display())))?;
    let folder = Folder(here.0.join(file.parent().unwrap_or(file)));
    Ok((folder, file.file_name().unwrap_or_default().to_string_lossy().into_owned(), text))
}

/// The notes that need attention, and how many others there are.
fn report(notes: &[Note]) -> String {
    let needs_attention = |status: &Status| *status != Status::Unneeded;
    let paragraphs = Note::paragraphs(notes).filter(|(status, _)| needs_attention(status));
    let mut text: String = paragraphs.map(|(_, paragraph)| paragraph).collect();

    let unneeded = notes.iter().filter(|note| !needs_attention(&note.status)).count();
    if unneeded > 0 {
        text += &format!("not needed: {}, which --annotate lists\n", plural(unneeded, "line"));
    }
    text
}

/// The folder of the original, as an absolute path.
struct Folder(PathBuf);

impl Folder {
    fn current() -> Result<Self, CliError> {
        let failed = |error| bad(format!("there is no current folder: {}", cause(&error)));
        std::env::current_dir().map(Self).map_err(failed)
    }
}

impl Source for Folder {
    fn files(&self, pattern: &str) -> Result<Vec<(String, String)>, Box<dyn std::error::Error>> {
        let short = |name: String| {
            Path::new(&name)
                .strip_prefix(&self.0)
                .map_or(name.clone(), |short| short.display().to_string())
        };
        FileSource::here()
            .lossy()
            .include(&self.absolute(pattern))?
            .map(|file| Ok(file.map(|(name, text)| (short(name), text))?))
            .collect()
    }

    fn absolute(&self, path: &str) -> String {
        self.0.join(path).to_string_lossy().into_owned()
    }

    fn is_folder(&self, path: &str) -> bool {
        self.0.join(path).is_dir()
    }

    fn names_in(&self, folder: &str) -> Option<Vec<String>> {
        let entries = std::fs::read_dir(self.0.join(folder)).ok()?;
        entries.map(|entry| Some(entry.ok()?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn link_out_of(&self, folder: &str) -> Result<Option<String>, Box<dyn std::error::Error>> {
        let link = links::first_out_of(&self.0.join(folder))?;
        Ok(link.map(|path| path.display().to_string()))
    }

    fn hidden_files(
        &self,
        folder: &str,
        is_skipped: fn(&str) -> bool,
    ) -> Result<Vec<String>, Box<dyn std::error::Error>> {
        Ok(hidden_files::list(&self.0.join(folder), is_skipped)?)
    }

    fn certificate_names(&self, chain: &str, key: &str) -> Vec<String> {
        let read = |path: &str| {
            let file = self.files(path).ok().and_then(|mut found| found.pop());
            file.map(|(_, text)| text).unwrap_or_default()
        };
        let certificate = evenkeel_tls::Certificate::read(read(chain), read(key));
        certificate.map(|own| own.names().to_vec()).unwrap_or_default()
    }

    fn env(&self, name: &str) -> Option<String> {
        FileSource::here().env(name)
    }

    fn is_local_host(&self, host: &str) -> bool {
        CertificateName::new(host).is_some_and(|name| name.is_local())
    }
}
