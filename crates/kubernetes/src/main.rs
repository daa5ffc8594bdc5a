//! `evenkeel-kubernetes`: the balancer together with a client of the Kubernetes API.
//!
//! Owns: the command line, watches, the Lease, the stored owners of hosts, and writes of status
//! and Events.
//!
//! Does not know: what objects mean, which is the task of `evenkeel-kubernetes-config`.
//!
//! ```text
//! watches ──▶ controller ──▶ balancer
//!                 └──▶ writer ──▶ API server, while this process holds the lease
//! ```

mod api;
mod check_ingress;
mod controller;
mod lease;
mod nginx_settings;
mod object_text;
mod owner_store;
mod proxy;
mod report;
mod serve;
mod watches;
mod writer;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

use crate::report::{Failure, print, print_error};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Evenkeel for Kubernetes: serves Ingresses and Gateways. Operate it with `evenkeel`, as in
/// `evenkeel status`.
#[derive(Debug, Parser)]
#[command(name = "evenkeel-kubernetes", version)]
enum Command {
    /// Serve a configuration file, and the objects that its [kubernetes] table selects
    Run {
        /// The configuration file
        #[arg(default_value = "evenkeel.toml")]
        file: PathBuf,
    },
    /// Check a configuration file
    Check {
        /// The configuration file
        #[arg(default_value = "evenkeel.toml")]
        file: PathBuf,
    },
    /// List what would work differently than with ingress-nginx; exits with 1 if anything would
    CheckIngress(check_ingress::Arguments),
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Run { file } => serve::run(file),
        Command::Check { file } => check(&file),
        Command::CheckIngress(arguments) => check_ingress::run(&arguments),
    };
    ExitCode::from(result.unwrap_or_else(|Failure(code, text)| {
        print_error(&text);
        code
    }))
}

fn check(file: &Path) -> Result<u8, Failure> {
    let (_, hints) = evenkeel_server::check(file)?;
    print_error(&hints.render(false));
    print(&format!("{}: ok\n", file.display()));
    Ok(0)
}
