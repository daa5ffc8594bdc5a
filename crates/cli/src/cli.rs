//! The command line: the single definition of every subcommand and option, used for the parser, the
//! help, the man pages and the shell completions.

mod ban;
mod cache;
mod certificate;
mod cluster;
mod config_changes;
mod deploy;
mod examples;
mod explain;
mod fleet;
mod groups;
mod history;
mod import;
mod log;
#[cfg(test)]
mod manual_tests;
pub(crate) mod password;
mod pool;
mod status;
mod tail;
mod target;
#[cfg(test)]
mod tests;
mod values;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{
    Arg, ArgGroup, Args, ColorChoice, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum,
};
use evenkeel_balance::Algorithm;
use evenkeel_types::{ListenerName, PoolName, RouteName, RouterName, TargetAddr};

use crate::api_access::{AdminToken, ApiUrl};
use crate::output::CliError;
pub(crate) use ban::BanCommand;
pub(crate) use cache::CacheCommand;
pub(crate) use certificate::{
    AcmeArgs, CertificateCommand, ExportArgs, LocalCaArgs, LocalCaCommand,
};
pub(crate) use cluster::{
    AgentArgs, AgentCommand, ConnectArgs, ForwardArgs, LocalEnd, NodeCommand,
};
pub(crate) use config_changes::{PlanArgs, ReloadArgs, ReplayArgs, RollbackArgs};
pub(crate) use deploy::DeployArgs;
pub(crate) use explain::ExplainArgs;
pub(crate) use fleet::{FleetApply, FleetCommand};
pub(crate) use history::HistoryArgs;
pub(crate) use import::ImportArgs;
pub(crate) use log::LogArgs;
pub(crate) use pool::{MaintenanceCommand, PoolCommand};
pub(crate) use status::{Status, StatusView};
pub(crate) use tail::TailArgs;
pub(crate) use target::TargetIdentityArgs;
pub(crate) use values::{
    AdminBind, ConnectionLimit, HealthArg, TargetRef, TlsFiles, selects_target, target_states,
    target_words,
};

/// The configuration file of a command that is given none.
const DEFAULT_FILE: &str = "evenkeel.toml";

/// The same for a command that only examines it: without that file, the one of the systemd service.
fn examined_file() -> PathBuf {
    let own = PathBuf::from(DEFAULT_FILE);
    let service = evenkeel_server::Service::installed().filter(|_| !own.exists());
    service.and_then(|service| service.file()).unwrap_or(own)
}

/// The names of algorithms, for help and completions.
fn algorithms() -> impl Iterator<Item = &'static str> {
    Algorithm::ALL.iter().map(|algorithm| algorithm.as_str())
}

/// A load balancer for TCP, UDP and HTTP.
#[derive(Debug, Parser)]
#[command(name = "evenkeel", version, after_help = examples::top(), max_term_width = 100)]
#[command(
    arg_required_else_help = true,
    subcommand_value_name = "COMMAND",
    subcommand_help_heading = "Commands"
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    #[command(subcommand)]
    pub(crate) subcommand: CliCommand,
}

/// Options of every subcommand.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// Address of the admin API: http://HOST:PORT or unix:/path [env: EVENKEEL_ADMIN] [default:
    /// http://127.0.0.1:9900]
    #[arg(long, visible_alias = "admin-url", value_name = "URL", global = true)]
    pub(crate) api: Vec<ApiUrl>,
    /// Token for the admin API; unlike this option, the variable is not visible in the process list
    /// [env: EVENKEEL_ADMIN_TOKEN]
    #[arg(long, value_name = "TOKEN", global = true)]
    pub(crate) token: Option<AdminToken>,
    /// Coloured output: auto, always or never; NO_COLOR is respected
    #[arg(
        long,
        value_name = "WHEN",
        global = true,
        default_value = "auto",
        hide_possible_values = true
    )]
    pub(crate) color: ColorChoice,
}

impl GlobalArgs {
    /// Rejects options that would be ignored.
    ///
    /// # Errors
    /// If an option for the admin API is given to a subcommand that does not use it.
    pub(crate) fn check(&self, subcommand: &CliCommand) -> Result<(), CliError> {
        let takes_several = matches!(
            subcommand,
            CliCommand::Deploy(_)
                | CliCommand::Target(Target::Drain { .. } | Target::Enable { .. })
        );
        if self.api.len() > 1 && !takes_several {
            return Err(CliError::usage(
                "only `deploy`, `target drain` and `target enable` take --api several times",
            ));
        }
        if subcommand.calls_api() || (self.api.is_empty() && self.token.is_none()) {
            return Ok(());
        }
        if self.token.is_some()
            && matches!(subcommand, CliCommand::Agent(_) | CliCommand::Forward(_))
        {
            return Err(CliError::usage(
                "--token is for the admin API; an agent takes its token from EVENKEEL_AGENT_TOKEN",
            ));
        }
        let option = if self.api.is_empty() { "--token" } else { "--api" };
        Err(CliError::usage(format!(
            "{option} is for subcommands that call a running evenkeel; when serving, [admin] in \
             the configuration (or --admin) sets the address of the API"
        )))
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Serve with a configuration file
    #[command(after_help = examples::run())]
    Run(Run),
    /// Try it out: a balancer, three small servers and the admin API, all on loopback
    #[command(after_help = examples::DEMO)]
    Demo(Demo),
    /// Balance HTTP without a configuration file
    #[command(after_help = examples::HTTP)]
    Http(OneLineArgs),
    /// Balance TCP without a configuration file
    #[command(after_help = examples::TCP)]
    Tcp(OneLineArgs),
    /// Balance UDP without a configuration file
    #[command(after_help = examples::UDP)]
    Udp(OneLineArgs),
    /// Serve the files of a folder without a configuration file
    #[command(after_help = examples::FILES)]
    Files(FilesArgs),
    /// Serve from behind a NAT, through connections to a balancer; or move or drain such an agent
    #[command(subcommand, after_help = cluster::AGENT)]
    Agent(AgentCommand),
    /// Open a local port that leads to an endpoint, through a balancer
    #[command(after_help = cluster::FORWARD)]
    Forward(ForwardArgs),
    /// Run a test server: it responds with its name, and delays or fails on request
    #[command(after_help = examples::ORIGIN)]
    Origin(Origin),
    /// Check a configuration file, and print all problems
    #[command(after_help = examples::CHECK)]
    Check(Check),
    /// Translate the configuration of another balancer, and list what could not be translated
    #[command(after_help = import::EXAMPLES)]
    Import(ImportArgs),
    /// Add a user to a password file, change a password, or remove a user
    Password(password::PasswordArgs),
    /// Renew, revoke, import or export a certificate, or trust the local CA
    #[command(subcommand, after_help = certificate::EXAMPLES)]
    Certificate(CertificateCommand),
    /// Print what this machine still needs to run a configuration file, with the root commands
    #[command(after_help = examples::DOCTOR)]
    Doctor(Run),
    /// Explain how a request would be handled: its route, pool and target, and why
    #[command(after_help = examples::EXPLAIN, override_usage = explain::USAGE)]
    Explain(ExplainArgs),
    /// Show what a configuration would change in the running process, and what clients would notice
    #[command(after_help = examples::PLAN)]
    Plan(PlanArgs),
    /// Show which requests of an access log would go elsewhere with a configuration
    #[command(after_help = examples::REPLAY)]
    Replay(ReplayArgs),
    /// Reload the configuration of the running process, and print what changed
    #[command(after_help = examples::RELOAD)]
    Reload(ReloadArgs),
    /// Keep the configuration of a `reload --confirm`
    #[command(after_help = examples::CONFIRM)]
    Confirm,
    /// Return to one of the last ten configurations of the running process
    #[command(after_help = examples::ROLLBACK)]
    Rollback(RollbackArgs),
    /// Replace the running process with the executable now at its path, without refusing
    /// connections
    #[command(after_help = examples::UPGRADE)]
    Upgrade,
    /// Show the state of the running process
    #[command(after_help = examples::STATUS)]
    Status(Status),
    /// Exit with 0 if the running process is healthy, as the health check of a container
    #[command(after_help = examples::HEALTH)]
    Health,
    /// Monitor and control the running process in the terminal
    #[command(after_help = examples::TOP)]
    Top,
    /// Print the HTTP requests of the running process as they end
    #[command(after_help = tail::EXAMPLES)]
    Tail(TailArgs),
    /// Show past traffic: totals, top lists, problems and requests
    #[command(after_help = history::EXAMPLES)]
    History(HistoryArgs),
    /// Switch a pool or site to new targets once they are healthy, and drain the old ones
    #[command(after_help = deploy::EXAMPLES)]
    Deploy(DeployArgs),
    /// Change the targets of a pool at run time
    #[command(subcommand, after_help = examples::TARGET, subcommand_value_name = "CHANGE", subcommand_help_heading = "Changes")]
    Target(Target),
    /// Drain or pause a whole pool, or use it again
    #[command(subcommand, after_help = pool::POOL_EXAMPLES)]
    Pool(PoolCommand),
    /// Reject a pool's new requests during maintenance, or end the maintenance
    #[command(subcommand, after_help = pool::MAINTENANCE_EXAMPLES)]
    Maintenance(MaintenanceCommand),
    /// Ban an address or network, or lift a ban
    #[command(subcommand, after_help = ban::EXAMPLES)]
    Ban(BanCommand),
    /// Show or change what the nodes of a fleet share
    #[command(subcommand, after_help = fleet::EXAMPLES)]
    Fleet(FleetCommand),
    /// Purge responses from the cache
    #[command(subcommand, after_help = cache::EXAMPLES)]
    Cache(CacheCommand),
    /// Show or change the routes of a listener at run time
    #[command(subcommand, after_help = examples::ROUTE)]
    Route(Route),
    /// Close client connections
    #[command(subcommand, after_help = examples::CONNECTION)]
    Connection(Connection),
    /// Show or change which levels and modules the running process logs
    #[command(after_help = log::EXAMPLES)]
    Log(LogArgs),
    /// Try or mute the notifications of the running process
    #[command(subcommand, after_help = examples::NOTIFY)]
    Notify(NotifyCommand),
    /// Take a node of a cluster out of service, or back in
    #[command(subcommand, after_help = cluster::NODE)]
    Node(NodeCommand),
    /// Control virtual routers (VRRP)
    #[command(subcommand, after_help = examples::VRRP)]
    Vrrp(Vrrp),
    /// Print a completion script for your shell
    #[command(after_help = examples::COMPLETIONS)]
    Completions(Completions),
    /// Print the manual page, or write one page per subcommand
    #[command(after_help = examples::MAN)]
    Man(Man),
}

/// The subcommands that call a running process, or may do so.
const API_SUBCOMMANDS: &[&str] = &[
    "check",
    "explain",
    "plan",
    "reload",
    "confirm",
    "rollback",
    "upgrade",
    "status",
    "health",
    "top",
    "tail",
    "history",
    "deploy",
    "target",
    "pool",
    "maintenance",
    "ban",
    "cache",
    "fleet",
    "certificate",
    "route",
    "connection",
    "log",
    "notify",
    "agent",
    "node",
    "vrrp",
];

impl CliCommand {
    /// Whether it talks to a running process.
    fn calls_api(&self) -> bool {
        matches!(
            self,
            Self::Explain(ExplainArgs { live: true, .. })
                | Self::Check(Check { live: true, .. })
                | Self::Plan(_)
                | Self::Reload(_)
                | Self::Confirm
                | Self::Rollback(_)
                | Self::Upgrade
                | Self::Status(_)
                | Self::Health
                | Self::Top
                | Self::Tail(_)
                | Self::History(_)
                | Self::Deploy(_)
                | Self::Target(_)
                | Self::Pool(_)
                | Self::Maintenance(_)
                | Self::Ban(_)
                | Self::Cache(_)
                | Self::Fleet(_)
                | Self::Certificate(
                    CertificateCommand::Renew { .. }
                        | CertificateCommand::Revoke { .. }
                        | CertificateCommand::Export(_)
                )
                | Self::Route(_)
                | Self::Connection(_)
                | Self::Log(_)
                | Self::Notify(_)
                | Self::Agent(
                    AgentCommand::Move { .. } | AgentCommand::Drain(_) | AgentCommand::Enable(_)
                )
                | Self::Node(_)
                | Self::Vrrp(_)
        )
    }
}

/// A server for tests.
#[derive(Debug, Args)]
pub(crate) struct Origin {
    /// Address to listen on: PORT on 127.0.0.1, or ADDRESS:PORT; port 0 chooses a free one
    #[arg(value_parser = values::socket_bind)]
    pub(crate) address: SocketAddr,
    /// Its name, included in every response [default: its address]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Respond after this time, such as 500ms or 2s
    #[arg(long, value_parser = values::duration)]
    pub(crate) delay: Option<Duration>,
    /// Respond with this status [default: 200]
    #[arg(long, value_parser = clap::value_parser!(u16).range(200..=999))]
    pub(crate) status: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct Demo {
    /// Run a cluster instead: three nodes, whose agents move without a failed request
    #[arg(value_name = "cluster", value_parser = ["cluster"], hide_possible_values = true)]
    pub(crate) cluster: Option<String>,
    /// Show instead how a fair queue serves visitors beside a crawler
    #[arg(long, conflicts_with_all = ["cluster", "no_traffic"])]
    pub(crate) crawler: bool,
    /// Send no requests, so that you see only your own
    #[arg(long)]
    pub(crate) no_traffic: bool,
    /// Run one of the demo's balancers, with this configuration
    #[arg(long, value_name = "TOML", hide = true)]
    pub(crate) balancer: Option<String>,
    /// Run one of the demo's servers, with this name and address
    #[arg(long, num_args = 2, value_names = ["NAME", "ADDRESS"], hide = true)]
    server: Vec<String>,
}

impl Demo {
    /// Which server this process is, unless it is the demo itself.
    pub(crate) fn server(&self) -> Option<(&str, SocketAddr)> {
        let [name, at] = self.server.as_slice() else { return None };
        Some((name, at.parse().ok()?))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Configuration file [default: evenkeel.toml]
    #[arg(value_hint = clap::ValueHint::FilePath)]
    file: Option<PathBuf>,
    /// The same, as an option
    #[arg(short, long, value_name = "FILE", conflicts_with = "file", value_hint = clap::ValueHint::FilePath)]
    config: Option<PathBuf>,
}

impl Run {
    /// The file, however it was given.
    pub(crate) fn file(self) -> PathBuf {
        self.file.or(self.config).unwrap_or_else(|| PathBuf::from(DEFAULT_FILE))
    }

    /// The same for `doctor`.
    pub(crate) fn examined_file(self) -> PathBuf {
        self.file.or(self.config).unwrap_or_else(examined_file)
    }
}

/// A listener and a pool in one line.
#[derive(Debug, Clone, Args)]
pub(crate) struct OneLineArgs {
    /// Address to listen on: 8080 or :8080 for every address, 127.0.0.1:8080, [::1]:8080 or
    /// unix:/run/app.sock
    pub(crate) listen: String,
    /// Targets: PORT or :PORT on this machine, HOST:PORT, [IPV6]:PORT or unix:/path
    #[arg(required = true, value_name = "TARGET")]
    pub(crate) targets: Vec<String>,
    /// How a target is chosen
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(algorithms()), default_value = Algorithm::RoundRobin.as_str())]
    pub(crate) algorithm: String,
    /// Probe the targets: an HTTP path such as /healthz, or tcp, dns or udp
    #[arg(long, value_name = "PATH|tcp|dns|udp")]
    pub(crate) health: Option<HealthArg>,
    /// Send each client (by IP address) to its previous target
    #[arg(long)]
    pub(crate) sticky: bool,
    /// How long to wait for an HTTP response or within it, such as 5m; for TCP and UDP, the idle timeout
    #[arg(long, value_name = "DURATION")]
    pub(crate) timeout: Option<String>,
    #[command(flatten)]
    pub(crate) serve: ServeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct FilesArgs {
    /// Address to listen on: 8080 or :8080 for every address, 127.0.0.1:8080, [::1]:8080 or
    /// unix:/run/app.sock
    pub(crate) listen: String,
    /// The folder to serve
    #[arg(value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub(crate) root: String,
    /// The file to serve instead of a missing one, such as /index.html for a single-page app
    #[arg(long, value_name = "PATH")]
    pub(crate) fallback: Option<String>,
    #[command(flatten)]
    pub(crate) serve: ServeArgs,
}

// The options of every listener that is given in one line.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServeArgs {
    /// Terminate TLS. auto:NAME,… obtains certificates from Let's Encrypt, or for names such as
    /// localhost from a local CA; CERT[,KEY] are files; self-signed creates one for testing
    #[arg(long, value_name = "auto:NAME|CERT[,KEY]|self-signed")]
    pub(crate) tls: Option<TlsFiles>,
    #[command(flatten)]
    pub(crate) acme: AcmeArgs,
    /// Address of the admin API, or off. If EVENKEEL_ADMIN_TOKEN is set, the API requires this
    /// token; beyond loopback, it must be set. If the default is in use, a free port is chosen
    /// [default: 127.0.0.1:9900]
    #[arg(long, value_name = "ADDR|off")]
    pub(crate) admin: Option<AdminBind>,
    /// Number of data workers [default: one per CPU]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(values::MAX_WORKERS)))]
    pub(crate) workers: Option<u16>,
    /// Print an equivalent configuration file, and exit
    #[arg(long)]
    pub(crate) print_config: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Configuration file; - reads standard input [default: evenkeel.toml]
    #[arg(value_hint = clap::ValueHint::FilePath)]
    file: Option<PathBuf>,
    /// The same, as an option
    #[arg(short, long, value_name = "FILE", conflicts_with = "file", value_hint = clap::ValueHint::FilePath)]
    config: Option<PathBuf>,
    /// Print the JSON schema of configuration files instead, for completion in editors
    #[arg(long, conflicts_with_all = ["file", "config"])]
    schema: bool,
    /// Print the listeners, routes and pools that sites and included files expand to
    #[arg(long, conflicts_with = "schema")]
    pub(crate) expand: bool,
    /// Print what the URLs of each site need, which further URLs a guard closes, and which ones reach guarded content without it
    #[arg(long, conflicts_with_all = ["schema", "expand"])]
    pub(crate) guards: bool,
    /// Also try login providers, the URLs of lists, and the credentials of DNS providers with a temporary TXT record, and give hints from the traffic of the running balancer
    #[arg(long, conflicts_with = "schema")]
    pub(crate) live: bool,
}

impl Check {
    /// The file, however it was given; `None` if the schema is requested.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        let file = self.file.as_ref().or(self.config.as_ref());
        (!self.schema).then(|| file.cloned().unwrap_or_else(examined_file))
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum NotifyCommand {
    /// Send a test message, and say whether the receiver has accepted it
    #[command(after_help = examples::NOTIFY)]
    Test,
    /// Send no new problems for a time
    #[command(after_help = examples::NOTIFY)]
    Mute {
        /// Only the problems of this site or pool [default: all problems]
        site: Option<String>,
        /// End the mute after this time, from 1s to 30d
        #[arg(long = "for", value_name = "TIME", value_parser = values::duration)]
        expires_in: Duration,
    },
    /// End a mute early
    #[command(after_help = examples::NOTIFY)]
    Unmute {
        /// The muted site or pool [default: the mute of all problems]
        site: Option<String>,
    },
}

/// What to do with a virtual router.
#[derive(Debug, Subcommand)]
pub(crate) enum Vrrp {
    /// Hand the addresses over to another machine; they come back only if that machine fails
    #[command(after_help = examples::VRRP_GIVE_UP)]
    GiveUp {
        /// Name of the virtual router
        #[arg(value_parser = RouterName::new)]
        name: RouterName,
    },
}

const NEW_ADDRESS: &str =
    "Address of the target: PORT on this machine, HOST:PORT, [IPV6]:PORT or unix:/path";

/// A target of a pool.
#[derive(Debug, Clone, Args)]
pub(crate) struct TargetArgs {
    /// Name of the pool
    #[arg(value_parser = PoolName::parse_pool_or_endpoint)]
    pub(crate) pool: PoolName,
    /// Name or address of the target: PORT on this machine, HOST:PORT, [IPV6]:PORT or unix:/path
    pub(crate) address: TargetRef,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Target {
    /// Add a target
    #[command(after_help = examples::TARGET_ADD)]
    #[command(mut_arg("address", |arg| arg.value_parser(values::new_target).help(NEW_ADDRESS)))]
    Add {
        #[command(flatten)]
        place: TargetArgs,
        #[command(flatten)]
        identity: TargetIdentityArgs,
        #[command(flatten)]
        share: TargetSettingsArgs,
        #[command(flatten)]
        save: SaveArgs,
    },
    /// Remove a target; its requests and connections in progress are finished
    #[command(after_help = examples::TARGET_REMOVE)]
    Remove {
        #[command(flatten)]
        place: TargetArgs,
        #[command(flatten)]
        save: SaveArgs,
    },
    /// Change a target's weight, priority or limit
    #[command(after_help = examples::TARGET_SET)]
    #[command(group = ArgGroup::new("share").args(["weight", "priority", "max_connections"]).required(true).multiple(true))]
    Set {
        #[command(flatten)]
        place: TargetArgs,
        #[command(flatten)]
        share: TargetSettingsArgs,
        #[command(flatten)]
        save: SaveArgs,
    },
    /// Send no new work to a target, and let it finish its work
    #[command(after_help = examples::TARGET_DRAIN)]
    Drain {
        #[command(flatten)]
        place: TargetArgs,
        /// Wait until the target has finished
        #[arg(long)]
        wait: bool,
        /// Longest time to wait, such as 30s [default: no limit]
        #[arg(long, value_name = "TIME", requires = "wait", value_parser = values::duration)]
        timeout: Option<Duration>,
        /// With affinity, wait until no client has come for this long [default: 10s]
        #[arg(long, value_name = "TIME", requires = "wait", value_parser = values::duration)]
        idle: Option<Duration>,
        /// Then close the remaining connections: at once, or with --wait after the timeout
        #[arg(long, value_name = "close")]
        then: Option<DrainAction>,
        /// Drain even the last working target of its pool
        #[arg(long)]
        force: bool,
    },
    /// Use a drained or disabled target again, and wait until it has passed a probe
    #[command(after_help = examples::TARGET_ENABLE)]
    Enable {
        #[command(flatten)]
        place: TargetArgs,
        /// Longest time to wait for a passed probe; 0 does not wait
        #[arg(long, value_name = "TIME", default_value = "2m", value_parser = values::duration)]
        timeout: Duration,
    },
    /// Send nothing to a target, not even from clients with affinity
    #[command(after_help = examples::TARGET_DISABLE)]
    Disable {
        #[command(flatten)]
        place: TargetArgs,
    },
}

/// What follows a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DrainAction {
    /// Close the remaining connections
    Close,
}

/// How much work a target gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
// Without this, clap would create a group with the same name as the one in `set`.
#[group(skip)]
pub(crate) struct TargetSettingsArgs {
    /// Share of the traffic relative to other targets, 0 to 1000; 0 drains
    #[arg(long, value_name = "N", value_parser = values::weight())]
    pub(crate) weight: Option<u16>,
    /// Lower numbers are preferred; higher ones are used only if all lower ones are unavailable
    #[arg(long, value_name = "N", value_parser = values::priority())]
    pub(crate) priority: Option<u16>,
    /// Maximum concurrent requests (HTTP) or connections (TCP)
    #[arg(long, value_name = "N|none")]
    pub(crate) max_connections: Option<ConnectionLimit>,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct SaveArgs {
    /// Also write the change to the configuration file; its comments are kept
    #[arg(long)]
    pub(crate) save: bool,
}

/// A route of a listener.
#[derive(Debug, Clone, Args)]
pub(crate) struct RouteArgs {
    /// Name of the listener
    #[arg(value_parser = ListenerName::new)]
    pub(crate) listener: ListenerName,
    /// Name of the route
    #[arg(value_parser = RouteName::new)]
    pub(crate) name: RouteName,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Route {
    /// Print routes as they would be written in the configuration file
    #[command(after_help = examples::ROUTE_LIST)]
    List {
        /// Name of the listener
        #[arg(value_parser = ListenerName::new)]
        listener: ListenerName,
        /// Only this route: its name or, if it has none, its conditions as `evenkeel route list`
        /// shows them
        route: Option<String>,
    },
    /// Add a route; the most specific one wins, wherever it is
    #[command(after_help = examples::ROUTE_ADD)]
    Add {
        #[command(flatten)]
        place: RouteArgs,
        /// Keys of the route, as in the configuration file
        #[arg(required = true, value_name = "KEY=VALUE")]
        keys: Vec<String>,
        #[command(flatten)]
        save: SaveArgs,
    },
    /// Change keys of a route, and keep the others
    #[command(after_help = examples::ROUTE_SET)]
    Set {
        #[command(flatten)]
        place: RouteArgs,
        /// Keys of the route, as in the configuration file; without a value, a key is removed
        #[arg(required = true, value_name = "KEY=VALUE")]
        keys: Vec<String>,
        #[command(flatten)]
        save: SaveArgs,
    },
    /// Remove a route; its requests in progress are finished
    #[command(after_help = examples::ROUTE_REMOVE)]
    Remove {
        /// Name of the listener
        #[arg(value_parser = ListenerName::new)]
        listener: ListenerName,
        /// Name of the route or, if it has none, its conditions as `evenkeel route list` shows them
        route: String,
        #[command(flatten)]
        save: SaveArgs,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Connection {
    /// Close one connection, or all whose current or last request went to a pool or target
    #[command(after_help = examples::CONNECTION)]
    Close {
        /// The connection's id, as in `evenkeel status connections`
        #[arg(required_unless_present_any = ["pool", "target"], conflicts_with_all = ["pool", "target"])]
        id: Option<String>,
        /// All connections of this pool
        #[arg(long, value_name = "NAME", value_parser = PoolName::parse_pool_or_endpoint)]
        pool: Option<PoolName>,
        /// All connections of this target; with --pool, only in that pool
        #[arg(long, value_name = "ADDRESS", value_parser = values::target)]
        target: Option<TargetAddr>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Completions {
    /// The shell
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Debug, Args)]
pub(crate) struct Man {
    /// Write one page per subcommand to this folder instead
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub(crate) dir: Option<PathBuf>,
}

/// The clap definition. Options for the admin API are accepted everywhere, but shown only for
/// subcommands that use them.
pub(crate) fn command() -> clap::Command {
    let command = groups::with_grouped_help(Cli::command());
    let is_for_api = |arg: &&Arg| ["api", "token"].contains(&arg.get_id().as_str());
    let hidden: Vec<Arg> =
        command.get_arguments().filter(is_for_api).map(|arg| arg.clone().hide(true)).collect();
    // A subcommand with its own hidden copy does not inherit the visible option.
    command.mut_subcommands(|subcommand| {
        if API_SUBCOMMANDS.contains(&subcommand.get_name()) {
            subcommand
        } else if matches!(subcommand.get_name(), "tcp" | "udp") {
            let hide = |arg: Arg| arg.hide(true);
            subcommand.args(hidden.clone()).mut_arg("redirect_from", hide).mut_arg("http3", hide)
        } else {
            subcommand.args(hidden.clone())
        }
    })
}

/// Parses the command line.
///
/// # Errors
/// If it is invalid; also for help and version, which are printed and end the process too.
pub(crate) fn parse() -> Result<Cli, clap::Error> {
    let words: Vec<_> = std::env::args_os().collect();
    let color = prescan_color(words.iter().filter_map(|word| word.to_str()));
    crate::color::choose(color);
    read(command().color(color), words)
}

fn read(
    command: clap::Command,
    words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<Cli, clap::Error> {
    Cli::from_arg_matches(&command.try_get_matches_from(words)?)
}

/// Finds `--color` before anything is parsed, since the parser's own messages are also coloured. An
/// invalid value is left for the parser to report.
fn prescan_color<'a>(mut words: impl Iterator<Item = &'a str>) -> ColorChoice {
    let mut choice = None;
    while let Some(word) = words.next() {
        let value = match word.strip_prefix("--color") {
            Some("") => words.next(),
            Some(rest) => rest.strip_prefix('='),
            None if word == "--" => break,
            None => None,
        };
        choice = value.and_then(|value| ColorChoice::from_str(value, false).ok()).or(choice);
    }
    choice.unwrap_or_default()
}
