//! The whole program: a balancer for TCP, UDP and HTTP, and the commands to operate it.
//!
//! Owns: the command line (`cli`), one file per subcommand (`commands`), output and exit codes
//! (`output`, `exit`), and the client of the admin API (`client`) with its address and token
//! (`api_access`).
//!
//! Does not know: how a balancer is built and run. That is the task of `evenkeel-server`, which
//! every serving subcommand calls (`serve`).

mod api_access;
mod cli;
mod client;
mod color;
mod commands;
mod demo;
mod exit;
#[cfg(test)]
mod fake_api;
mod output;
mod progress;
mod request_lines;
mod self_signed;
mod serve;
mod slow_requests;
mod table;

use std::process::ExitCode;

use cli::{Cli, CliCommand};
use evenkeel_config::{Extensions, Protocol};
use exit::Exit;
use output::CliError;

/// Runs the command in the arguments of this process. Every configuration that it reads may use
/// `extensions`.
pub fn main(extensions: Extensions) -> ExitCode {
    if let Err(error) = evenkeel_server::set_program_extensions(extensions) {
        return output::report(Err(CliError::failed(error.to_string()))).into();
    }

    match cli::parse() {
        Ok(Cli { global, subcommand: CliCommand::Status(args) }) if args.nagios => {
            commands::status::nagios::run(&global, &args)
        }
        Ok(cli) => output::report(run(cli)).into(),
        Err(words) => {
            // Help and version also end up here. A failure to print them cannot be reported.
            let _ = words.print();
            let exit = if words.use_stderr() { Exit::Usage } else { Exit::Ok };
            exit.into()
        }
    }
}

fn run(cli: Cli) -> Result<Exit, CliError> {
    let Cli { global, subcommand } = cli;
    global.check(&subcommand)?;
    match subcommand {
        CliCommand::Run(run) => serve::run_file(run.file()),
        CliCommand::Demo(demo) => demo::run(&demo),
        CliCommand::Http(line) => commands::one_line::run(Protocol::Http, &line),
        CliCommand::Tcp(line) => commands::one_line::run(Protocol::Tcp, &line),
        CliCommand::Udp(line) => commands::one_line::run(Protocol::Udp, &line),
        CliCommand::Files(args) => commands::one_line::run_files(&args),
        CliCommand::Agent(args) => commands::agent::run(&global, args),
        CliCommand::Forward(args) => commands::forward::run(&args),
        CliCommand::Node(args) => commands::node::run(&global, &args),
        CliCommand::Origin(origin) => commands::origin::run(origin),
        CliCommand::Check(check) => commands::config::check::run(&global, &check),
        CliCommand::Import(import) => commands::config::import::run(&import),
        CliCommand::Password(args) => commands::password::run(&args),
        CliCommand::Certificate(command) => commands::certificate::run(&global, &command),
        CliCommand::Doctor(of) => commands::config::doctor::run(of),
        CliCommand::Explain(args) => commands::config::explain::run(&global, &args),
        CliCommand::Plan(args) => commands::config::plan::run(&global, &args),
        CliCommand::Replay(args) => commands::config::replay::run(&args),
        CliCommand::Reload(args) => commands::config::reload::run(&global, &args),
        CliCommand::Confirm => commands::config::reload::confirm(&global),
        CliCommand::Rollback(args) => commands::config::rollback::run(&global, &args),
        CliCommand::Upgrade => commands::config::upgrade::run(&global),
        CliCommand::Status(status) => commands::status::run(&global, &status),
        CliCommand::Health => commands::health::run(&global),
        CliCommand::Top => commands::top::run(&global),
        CliCommand::History(args) => commands::status::history::run(&global, &args),
        CliCommand::Tail(args) => commands::tail::run(&global, &args),
        CliCommand::Deploy(args) => commands::pool::deploy::run(&global, &args),
        CliCommand::Target(target) => commands::target::run(&global, &target),
        CliCommand::Pool(command) => commands::pool::run(&global, &command),
        CliCommand::Ban(command) => commands::ban::run(&global, &command),
        CliCommand::Cache(command) => commands::cache::run(&global, command),
        CliCommand::Fleet(command) => commands::fleet::run(&global, &command),
        CliCommand::Maintenance(command) => commands::pool::maintenance(&global, &command),
        CliCommand::Route(route) => commands::route::run(&global, &route),
        CliCommand::Connection(connection) => commands::connection::run(&global, &connection),
        CliCommand::Log(args) => commands::log::run(&global, &args),
        CliCommand::Notify(command) => commands::config::notify::run(&global, &command),
        CliCommand::Vrrp(args) => commands::vrrp::run(&global, &args),
        CliCommand::Completions(completions) => commands::help::completions::run(&completions),
        CliCommand::Man(man) => commands::help::man::run(&man),
    }
}
