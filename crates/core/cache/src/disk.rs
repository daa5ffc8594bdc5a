//! The rules of a second level on a disk: what is written about each response and about removals,
//! and which transfer fetches which block.

pub(crate) mod journal;
pub(crate) mod record;
#[cfg(test)]
mod tests;
pub(crate) mod transfers;
