//! pen: each process becomes a listener with a pool.

mod process;
mod relocate;
mod settings;
mod syntax;

pub(crate) use relocate::relocate;
pub(crate) use syntax::read;

use crate::draft::Draft;
use crate::statement::{Error, Line, Source};

pub(crate) fn translate(processes: &[Line], source: &dyn Source) -> Result<Draft, Error> {
    let mut draft = Draft::default();
    for head in processes {
        process::translate(head, source, &mut draft)?;
    }
    Ok(draft)
}
