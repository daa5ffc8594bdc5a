//! The outside sources that access control relies on: login providers, key sets for tokens, lists
//! of addresses and databases of countries.
//!
//! Owns: when each source is fetched, the rule that a failed fetch never replaces valid content,
//! the stored copies of lists, and all requests to login providers.
//!
//! Does not know: pools and their targets, how names are resolved (`evenkeel-discovery`), or how a
//! request is checked against the content.

mod address_lists;
mod document;
mod file;
mod key_sets;
mod login;
mod refresh;
mod tasks;

pub use address_lists::{ListTrial, UnfetchedList, prefetch_lists, try_lists};
pub use login::{LoginTrial, try_logins};
pub use tasks::AccessSources;
