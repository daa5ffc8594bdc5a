//! The binary: a balancer for TCP, UDP and HTTP, and the commands to operate it.
//!
//! Owns: the command line (`cli`), one file per verb (`verbs`), output and exit codes (`screen`, `exit`), and
//! the client of the admin API (`client`) with its address and token (`access`).
//!
//! Does not know: how a balancer is built and run. That is the task of `evenkeel-server`, which every serving
//! verb calls (`serve`).

mod access;
mod cli;
mod client;
mod color;
mod demo;
mod exit;
#[cfg(test)]
mod fake_api;
mod progress;
mod screen;
mod self_signed;
mod serve;
mod slow;
mod spoken;
mod table;
mod verbs;

use std::process::ExitCode;

use cli::{Cli, Verb};
use evenkeel_config::Protocol;
use exit::Exit;
use screen::Failure;

/// Compared with the system's allocator in measurements, it needs fewer cycles per connection, and returns
/// memory after a peak.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match cli::parse() {
        Ok(cli) => screen::tell(run(cli)).into(),
        Err(words) => {
            // Help and version also end up here. If they cannot be printed, there is nobody to tell.
            let _ = words.print();
            let exit = if words.use_stderr() { Exit::Usage } else { Exit::Ok };
            exit.into()
        }
    }
}

fn run(cli: Cli) -> Result<Exit, Failure> {
    let Cli { global, verb } = cli;
    global.check(&verb)?;
    match verb {
        Verb::Run(run) => serve::run_file(run.file()),
        Verb::Demo(demo) => demo::run(&demo),
        Verb::Http(line) => verbs::one_line::run(Protocol::Http, &line),
        Verb::Tcp(line) => verbs::one_line::run(Protocol::Tcp, &line),
        Verb::Udp(line) => verbs::one_line::run(Protocol::Udp, &line),
        Verb::Agent(asked) => verbs::agent::run(&global, asked),
        Verb::Forward(asked) => verbs::forward::run(&asked),
        Verb::Node(asked) => verbs::node::run(&global, &asked),
        Verb::Origin(origin) => verbs::origin::run(origin),
        Verb::Check(check) => verbs::check::run(&check),
        Verb::Import(import) => verbs::import::run(&import),
        Verb::Doctor(of) => verbs::doctor::run(of),
        Verb::Explain(asked) => verbs::explain::run(&global, &asked),
        Verb::Plan(asked) => verbs::plan::run(&global, &asked),
        Verb::Replay(asked) => verbs::replay::run(&asked),
        Verb::Reload(asked) => verbs::reload::run(&global, &asked),
        Verb::Confirm => verbs::reload::confirm(&global),
        Verb::Rollback(asked) => verbs::rollback::run(&global, &asked),
        Verb::Upgrade => verbs::upgrade::run(&global),
        Verb::Status(status) => verbs::status::run(&global, &status),
        Verb::Top => verbs::top::run(&global),
        Verb::Target(target) => verbs::target::run(&global, &target),
        Verb::Route(route) => verbs::route::run(&global, &route),
        Verb::Connection(connection) => verbs::connection::run(&global, &connection),
        Verb::Vrrp(asked) => verbs::vrrp::run(&global, &asked),
        Verb::Completions(completions) => verbs::completions::run(&completions),
        Verb::Man(man) => verbs::man::run(&man),
    }
}
