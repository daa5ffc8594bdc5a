//! Decides whether to colour output: by `--color`, otherwise by the type of stream and the
//! environment (`NO_COLOR` and similar variables, as interpreted by [`AutoStream`]).

use std::io;

use anstream::stream::RawStream;
use anstream::{AutoStream, ColorChoice};

/// Applies the user's choice to all further output.
pub(crate) fn choose(choice: clap::ColorChoice) {
    let choice = match choice {
        clap::ColorChoice::Auto => ColorChoice::Auto,
        clap::ColorChoice::Always => ColorChoice::Always,
        clap::ColorChoice::Never => ColorChoice::Never,
    };
    choice.write_global();
}

/// Whether standard error is coloured.
pub(crate) fn stderr() -> bool {
    is_colored(&io::stderr())
}

/// Whether standard output is.
pub(crate) fn stdout() -> bool {
    is_colored(&io::stdout())
}

fn is_colored(stream: &impl RawStream) -> bool {
    AutoStream::choice(stream) != ColorChoice::Never
}
