//! Translates configurations of pen, HAProxy and nginx into ours.
//!
//! Owns: their syntax and meaning (`pen`, `haproxy`, `nginx`), turning rules that are read from top to bottom into routes
//! (`routes`), the account of what became of every line (`statement`, `draft`), and a copy of the original that can run on
//! loopback, with requests to compare it by (`trial`).
//!
//! Does not know: files, processes or sockets; nor whether its result is valid, which is for `config` to say.
//!
//! Two rules hold everywhere. A line is either quoted beside what it became, or gets a [`Note`]. And what is not known to be
//! harmless is taken for an access rule: the requests that it may apply to are refused ([`Fate::Closed`]).

mod draft;
mod haproxy;
mod networks;
mod nginx;
mod pattern;
mod pen;
mod routes;
mod samples;
mod statement;
mod table;
mod trial;
mod values;
mod when;

pub use draft::Translation;
pub use samples::Sample;
pub use statement::{Error, Fate, Note, Source};
pub use trial::{Invocation, Loopback, Trial};

use draft::Draft;
use statement::{Line, Reader};
use trial::Relocation;

/// A balancer whose configuration can be imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Command lines of pen, and the commands of `penctl`.
    Pen,
    /// `haproxy.cfg`.
    Haproxy,
    /// `nginx.conf`, or a file that its `http` block includes.
    Nginx,
}

impl Dialect {
    /// The name of its program.
    pub const fn program(self) -> &'static str {
        match self {
            Self::Pen => "pen",
            Self::Haproxy => "haproxy",
            Self::Nginx => "nginx",
        }
    }
}

/// A configuration of another balancer.
pub struct Original<'a> {
    /// Whose it is.
    pub dialect: Dialect,
    /// What comments and messages call the file.
    pub name: &'a str,
    /// Its content.
    pub text: &'a str,
    /// What it refers to.
    pub source: &'a dyn Source,
}

impl Original<'_> {
    /// Our configuration, and notes on all lines that were not translated exactly.
    ///
    /// # Errors
    /// If the text or an included file cannot be read, or its rules need too many routes.
    pub fn translate(&self) -> Result<Translation, Error> {
        let lines = self.read()?;
        Ok(self.draft(&lines)?.finish(self.dialect.program(), &lines))
    }

    /// Moves the original to loopback, translates that copy, and chooses requests to compare both by.
    ///
    /// # Errors
    /// Like [`Original::translate`], or if `loopback` has no address left.
    pub fn trial(&self, loopback: &mut dyn Loopback) -> Result<Trial, Error> {
        let lines = self.read()?;
        let mut relocation = Relocation::new(loopback, &lines)?;
        let (copy, invocations) = match self.dialect {
            Dialect::Pen => pen::relocate(&lines, &mut relocation)?,
            Dialect::Haproxy => haproxy::relocate(&lines, &mut relocation)?,
            Dialect::Nginx => nginx::relocate(&lines, &mut relocation)?,
        };
        let draft = self.draft(&copy)?;
        Ok(relocation.finish(&draft, &copy, invocations))
    }

    fn read(&self) -> Result<Vec<Line>, Error> {
        let reader = &mut Reader::new(self.source);
        match self.dialect {
            Dialect::Pen => pen::read(reader, self.name, self.text),
            Dialect::Haproxy => haproxy::read(reader, self.name, self.text),
            Dialect::Nginx => nginx::read(reader, self.name, self.text),
        }
    }

    fn draft(&self, lines: &[Line]) -> Result<Draft, Error> {
        match self.dialect {
            Dialect::Pen => pen::translate(lines, self.source),
            Dialect::Haproxy => haproxy::translate(lines, self.source),
            Dialect::Nginx => nginx::translate(lines),
        }
    }
}
