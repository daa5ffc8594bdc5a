//! Names resolved with our own name server, which can misbehave in every way.

mod dns_failures;
mod harness;
mod settings;
mod sources;
mod startup;
