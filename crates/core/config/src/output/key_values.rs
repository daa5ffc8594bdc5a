//! A checked configuration as keys and values, for `output::print` to write and `diff` to compare.

mod dns;
mod dsr;
mod listener;
mod top_level;
mod tunnel;

use crate::checked::SecretSource;
pub(crate) use crate::schema::entries::{Entry, TableEntries, Value};

pub(crate) use listener::listener;
pub(crate) use top_level::top;

/// Where a secret is stored, which is printed in its place.
fn secret(from: &SecretSource) -> Value {
    from.to_value()
}
