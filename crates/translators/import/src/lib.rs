//! Translates configurations of pen, HAProxy, nginx, Caddy and Traefik into ours.
//!
//! Owns: their syntax and meaning (`pen`, `haproxy`, `nginx`, `caddy`, `compose`), turning ordered rules into routes
//! (`routes`), the status of every line (`statement`, `draft`), a copy of the original that serves
//! behind us (`kept`), and a sandboxed copy, with requests to compare both by (`comparison`).
//!
//! Does not know: files, processes or sockets.
//!
//! Two rules hold everywhere. A line is either quoted beside its translation, or gets a [`Note`].
//! And anything not known to be harmless is treated as an access rule: the requests that it may
//! apply to are rejected ([`Status::Closed`]).

#[macro_use(key)]
extern crate evenkeel_config;

mod caddy;
mod certbot;
mod comparison;
mod compose;
mod draft;
mod haproxy;
mod kept;
mod networks;
mod nginx;
mod output;
mod pattern;
mod pen;
mod process;
mod request_set;
mod routes;
mod samples;
mod site;
mod statement;
mod table;
#[cfg(test)]
mod tests;
mod validation;
mod values;

pub use certbot::renewals::{Authenticator, Renewal};
pub use comparison::{
    Aspect, AspectComparison, ComparedPool, Comparison, Invocation, LoopbackProvider,
    PageComparison, ProbeComparison, SessionNames,
};
pub use compose::ComposeImport;
pub use draft::Translation;
pub use evenkeel_docker_labels::LabelReport;
pub use evenkeel_translation::{Note, Status};
pub use kept::{COPY_HEADER, KeptOriginal, KeptServer};
pub use nginx::snippet::{
    HeaderChange, LocationPath, Snippet, SnippetHeader, SnippetLocation, SnippetResponse,
};
pub use samples::SampleRequest;
pub use statement::{Error, Source};

use comparison::{Sandbox, SandboxedConfig};
use draft::DraftConfig;
use statement::{IncludeReader, Line, collect_notes};

/// A balancer whose configuration can be imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Command lines of pen, and the commands of `penctl`.
    Pen,
    /// `haproxy.cfg`.
    Haproxy,
    /// `nginx.conf`, or a file that its `http` block includes.
    Nginx,
    /// A Caddyfile of version 2.
    Caddy,
}

impl Dialect {
    /// The name of its program.
    pub const fn program(self) -> &'static str {
        match self {
            Self::Pen => "pen",
            Self::Haproxy => "haproxy",
            Self::Nginx => "nginx",
            Self::Caddy => "caddy",
        }
    }
}

/// A configuration of another balancer.
pub struct SourceConfig<'a> {
    /// The balancer that it is for.
    pub dialect: Dialect,
    /// The file name, for comments and messages.
    pub name: &'a str,
    /// Its content.
    pub text: &'a str,
    /// Access to the files and variables that it refers to.
    pub source: &'a dyn Source,
    /// The blocks to read as if they were not there; see [`KeptOriginal::blocks`].
    pub left_out: &'a [String],
}

impl SourceConfig<'_> {
    /// Our configuration, and notes on all lines that were not translated exactly.
    ///
    /// # Errors
    /// If the text or an included file cannot be read, its rules need too many routes, or a
    /// setting of a listener or of the process has a value that we reject.
    pub fn translate(&self) -> Result<Translation, Error> {
        let (_, translation) = self.translate_lines(&self.read()?)?;
        Ok(translation)
    }

    fn translate_lines(&self, lines: &[Line]) -> Result<(DraftConfig, Translation), Error> {
        let draft = self.draft(lines)?;
        validation::blockers::note_hidden(lines, &|copy| drop(self.draft(copy)));
        draft.note_loops();
        draft.note_links(self.source);
        draft.note_hidden_files(self.source);
        if self.dialect == Dialect::Haproxy {
            draft.note_encoded_slashes();
        }

        let translation = draft.finish(self.dialect.program(), lines);
        Ok((draft, translation))
    }

    /// Moves the original to loopback, translates that copy, and chooses requests to compare both
    /// by.
    ///
    /// # Errors
    /// Like [`SourceConfig::translate`], or if `loopback` has no address left.
    pub fn comparison(&self, loopback: &mut dyn LoopbackProvider) -> Result<Comparison, Error> {
        let lines = self.read()?;
        let result = self.draft(&lines)?;
        let mut sandbox = Sandbox::new(loopback, &lines)?;
        let (copy, invocations) = self.sandboxed_copy(&lines, &mut sandbox)?;
        sandbox.check_families(&result)?;
        let draft = self.draft(&copy)?;
        Ok(sandbox.finish(&draft, &copy, invocations))
    }

    /// Like [`SourceConfig::comparison`], but the copy keeps its health checks. `None` if the
    /// original has none.
    ///
    /// # Errors
    /// Like [`SourceConfig::comparison`].
    pub fn probe_comparison(
        &self,
        loopback: &mut dyn LoopbackProvider,
    ) -> Result<Option<ProbeComparison>, Error> {
        if self.dialect != Dialect::Haproxy {
            return Ok(None);
        }
        let lines = self.read()?;
        let checks = haproxy::Checks::new(&lines, self.source, &self.draft(&lines)?)?;
        if checks.servers == 0 {
            return Ok(None);
        }
        let mut sandbox = Sandbox::new(loopback, &lines)?;
        let (copy, invocations) = haproxy::sandboxed_copy(&lines, Some(&checks), &mut sandbox)?;
        let toml = self.draft(&copy)?.tables();
        Ok(Some(ProbeComparison { invocations, toml, servers: checks.servers }))
    }

    /// A copy with the settings of one aspect. `None` if the original has none.
    ///
    /// # Errors
    /// Like [`SourceConfig::comparison`].
    pub fn aspect_comparison(
        &self,
        aspect: Aspect,
        earlier: &Comparison,
        loopback: &mut dyn LoopbackProvider,
    ) -> Result<Option<AspectComparison>, Error> {
        let lines = self.read()?;
        if !aspect.is_used(&lines) {
            return Ok(None);
        }

        // The translation records the destinations that variables name, which the copy needs.
        self.draft(&lines)?;
        let mut sandbox = Sandbox::new(loopback, &lines)?.for_aspect(aspect, earlier);
        let (copy, invocations) = self.sandboxed_copy(&lines, &mut sandbox)?;
        let toml = self.draft(&copy)?.tables();
        Ok(Some(AspectComparison { invocations, toml, names: SessionNames::new(&lines) }))
    }

    /// The paths of the documents that [`SourceConfig::page_comparison`] needs. `None` unless the
    /// original is nginx, and tries files or has error pages.
    ///
    /// # Errors
    /// Like [`SourceConfig::translate`].
    pub fn pages(&self) -> Result<Option<Vec<String>>, Error> {
        let lines = self.read()?;
        Ok(nginx::pages(&lines).filter(|_| self.dialect == Dialect::Nginx))
    }

    /// A copy whose root is `folder`, with its `try_files` and error pages. `None` if the
    /// translation of that copy needs a decision.
    ///
    /// # Errors
    /// Like [`SourceConfig::comparison`].
    pub fn page_comparison(
        &self,
        folder: &str,
        earlier: &Comparison,
        loopback: &mut dyn LoopbackProvider,
    ) -> Result<Option<PageComparison>, Error> {
        let lines = self.read()?;
        // The translation records the destinations that variables name, which the copy needs.
        self.draft(&lines)?;

        let mut sandbox = Sandbox::new(loopback, &lines)?.for_pages(folder, earlier);
        let (copy, invocations) = self.sandboxed_copy(&lines, &mut sandbox)?;
        let toml = self.draft(&copy)?.tables();

        let is_complete = collect_notes(&copy).iter().all(|note| !note.status.needs_decision());
        Ok(is_complete.then_some(PageComparison { invocations, toml }))
    }

    fn sandboxed_copy(
        &self,
        lines: &[Line],
        sandbox: &mut Sandbox<'_>,
    ) -> Result<SandboxedConfig, Error> {
        match self.dialect {
            Dialect::Pen => pen::sandboxed_copy(lines, sandbox),
            Dialect::Haproxy => haproxy::sandboxed_copy(lines, None, sandbox),
            Dialect::Nginx => nginx::sandboxed_copy(lines, sandbox),
            Dialect::Caddy => caddy::sandboxed_copy(lines, sandbox),
        }
    }

    fn read(&self) -> Result<Vec<Line>, Error> {
        let mut reader = IncludeReader::new(self.source);
        let read = match self.dialect {
            Dialect::Pen => pen::read(&mut reader, self.name, self.text),
            Dialect::Haproxy => haproxy::read(&mut reader, self.name, self.text),
            Dialect::Nginx => nginx::read(&mut reader, self.name, self.text),
            Dialect::Caddy => caddy::read(&mut reader, self.name, self.text),
        };
        let mut lines = reader.finish(read)?;
        if !self.left_out.is_empty() {
            lines = statement::without_blocks(&lines, self.left_out);
        }

        let is_damaged = |line: &&Line| {
            line.words().iter().any(|word| word.contains(char::REPLACEMENT_CHARACTER))
        };
        match statement::flattened(&lines).into_iter().find(is_damaged) {
            Some(line) => {
                Err(line.error("this is not UTF-8; only comments may have another encoding"))
            }
            None => Ok(lines),
        }
    }

    fn draft(&self, lines: &[Line]) -> Result<DraftConfig, Error> {
        let mut draft = match self.dialect {
            Dialect::Pen => pen::translate(lines, self.source),
            Dialect::Haproxy => haproxy::translate(lines, self.source),
            Dialect::Nginx => nginx::translate(lines, self.source),
            Dialect::Caddy => caddy::translate(lines, self.source),
        }?;

        // The note says why there is no listener, and the check would not.
        if draft.listeners.is_empty()
            && let Some(Note { why, quote, .. }) =
                collect_notes(lines).iter().find(|note| note.status.needs_decision())
        {
            return Err(Error::at(quote, &format!("there would be no listener: {why}")));
        }
        draft.add_defaults_of(self.dialect.program());
        draft.keep_url_headers(self.dialect.program());
        draft.mark_exceptions();
        validation::make_valid(&mut draft, self.name)?;
        Ok(draft)
    }
}
