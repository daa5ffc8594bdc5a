//! `evenkeel demo cluster`: three nodes and some agents on loopback, which move about while
//! requests are counted.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use evenkeel_admin_api::{Agent, Listener, Moved, Node, PREFIX};
use evenkeel_server::load_text;
use evenkeel_types::shell_word;
use parking_lot::Mutex;

use super::server::DOWNLOAD_PATH;
use super::traffic::send_request;
use super::{ADMIN_PORT, DemoServer, LOOPBACK, NAMES, PortClaims, WEB_PORT, commented, print_line};
use crate::cli::GlobalArgs;
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::CliError;
use crate::serve;

const AGENTS: usize = 12;
/// About one for each tunnel.
const DOWNLOADS: usize = 2 * AGENTS;
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
const MOVE_INTERVAL: Duration = Duration::from_secs(2);

/// The addresses of one node.
#[derive(Debug, Clone)]
struct DemoNode {
    name: String,
    process: u32,
    api: String,
    web: String,
    agents: String,
    cluster: String,
}

#[derive(Debug, Default)]
struct ClusterDemo {
    key: String,
    members: Mutex<Vec<DemoNode>>,
    requests: AtomicU64,
    failed: AtomicU64,
}

/// Runs the demo until a signal ends it, and with it all its processes.
pub(super) fn run(has_traffic: bool) -> Result<Exit, CliError> {
    let key = (0..2).map(|part| format!("{:016x}", RandomState::new().hash_one(part))).collect();
    let demo = Arc::new(ClusterDemo { key, ..ClusterDemo::default() });
    let mut claims = PortClaims::default();
    let first =
        demo.add_node(claims.free_or_any(WEB_PORT).port(), claims.free_or_any(ADMIN_PORT).port())?;
    demo.add_node(0, 0)?;
    let last = demo.add_node(0, 0)?;
    let servers = NAMES.iter().map(|name| DemoServer::start(name, SocketAddr::from((LOOPBACK, 0))));
    let servers = servers.collect::<io::Result<Vec<_>>>().map_err(cannot_start)?;
    demo.start(&agents(&first, &servers)).map_err(cannot_start)?;
    for member in demo.members() {
        while client(&member.api)?.read::<Vec<Agent>>(&format!("{PREFIX}/agents"))?.len() < AGENTS {
            thread::sleep(REQUEST_INTERVAL);
        }
    }
    print_hints(&first, &last);
    let for_input = Arc::clone(&demo);
    if has_traffic {
        demo.start_client("POST", "/", 0);
        for number in 0..DOWNLOADS {
            demo.start_client("GET", DOWNLOAD_PATH, number);
        }
    }
    thread::spawn(move || {
        io::stdin()
            .lines()
            .map_while(Result::ok)
            .try_for_each(|_| for_input.add_node(0, 0).map(drop))
    });
    loop {
        for member in demo.members() {
            thread::sleep(MOVE_INTERVAL);
            let moved = move_one(&member).unwrap_or_default();
            print_line(&format!(
                "{} requests, {} failed{moved}",
                demo.requests.load(Relaxed),
                demo.failed.load(Relaxed)
            ));
        }
    }
}

/// Serves a configuration until standard input is closed, which happens when the demo ends.
pub(super) fn serve(config: &str) -> Result<Exit, CliError> {
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        std::process::exit(0);
    });
    serve::run_config(
        load_text(config, Path::new("demo"))
            .map_err(|problems| CliError::failed(problems.render(false)))?,
    )
}

impl ClusterDemo {
    fn members(&self) -> Vec<DemoNode> {
        self.members.lock().clone()
    }

    /// Port 0 chooses a free one.
    fn add_node(&self, web: u16, admin: u16) -> Result<DemoNode, CliError> {
        let join: Vec<String> = self.members().into_iter().map(|member| member.cluster).collect();
        let name = format!("node{}", join.len() + 1);
        let config = |web, admin| {
            format!(
                "workers.count = 1\nadmin = {{ bind = '127.0.0.1:{admin}', audit_log = '/dev/null' }}\n\
                 listener.web = {{ bind = '127.0.0.1:{web}', protocol = 'http', pool = 'colors' }}\n\
                 listener.agents = {{ bind = '127.0.0.1:0', protocol = 'tunnel' }}\npool.colors.discover.agents = 'colors'\n\
                 [cluster]\nnode = '{name}'\nbind = '127.0.0.1:0'\njoin = {join:?}\nkey.env = 'EVENKEEL_CLUSTER_KEY'\n\
                 rebalance = {{ min_tunnels = 0, warm_up = '0s' }}\n"
            )
        };
        // Another process may have taken a port in the meantime.
        let (process, api) = self
            .start(&config(web, admin))
            .or_else(|_| self.start(&config(0, 0)))
            .map_err(cannot_start)?;
        let mut client = client(&api)?;
        let listeners: Vec<Listener> = client.read(&format!("{PREFIX}/listeners"))?;
        let address = |name| {
            listeners
                .iter()
                .filter(|one| one.name == name)
                .flat_map(|one| one.bound.clone())
                .collect()
        };
        let nodes: Vec<Node> = client.read(&format!("{PREFIX}/nodes"))?;
        let cluster = nodes.into_iter().filter(|node| node.own).map(|node| node.address).collect();
        let member = DemoNode {
            name,
            process,
            api,
            web: address("web"),
            agents: address("agents"),
            cluster,
        };
        print_line(&format!(
            "{} is process {process}: clients on {}, admin API on {}",
            member.name, member.web, member.api
        ));
        self.members.lock().push(member.clone());
        Ok(member)
    }

    /// Starts a balancer. Returns its process and the address of its API, once it serves.
    fn start(&self, config: &str) -> io::Result<(u32, String)> {
        let mut command = Command::new(evenkeel_net::process::own_program()?);
        command
            .arg0("evenkeel")
            .args(["demo", "--balancer", config])
            .env("EVENKEEL_CLUSTER_KEY", &self.key);
        let mut child: Child =
            command.process_group(0).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut log = BufReader::new(child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?)
            .lines()
            .map_while(Result::ok);
        let mut last = String::new();
        let api = log.find_map(|line| {
            last = line;
            last.split_once("admin API: ")
                .map(|(_, api)| api.to_owned())
                .filter(|api| !api.contains(' '))
        });
        let process = child.id();
        thread::spawn(move || {
            log.for_each(drop);
            child.wait()
        });
        Ok((process, api.ok_or_else(|| io::Error::other(last))?))
    }

    fn start_client(self: &Arc<Self>, method: &'static str, path: &'static str, first_node: usize) {
        let demo = Arc::clone(self);
        thread::spawn(move || demo.generate_load(method, path, first_node));
    }

    /// Sends requests to each node in turn. Like a load balancer in front, it does not count dead
    /// nodes.
    fn generate_load(&self, method: &str, path: &str, first_node: usize) {
        loop {
            let members = self.members();
            for member in members.iter().cycle().skip(first_node).take(members.len()) {
                let succeeded = send_request(method, path, &member.web).unwrap_or(false);
                thread::sleep(REQUEST_INTERVAL);
                if succeeded || TcpStream::connect(&member.web).is_ok() {
                    self.requests.fetch_add(1, Relaxed);
                    self.failed.fetch_add(u64::from(!succeeded), Relaxed);
                }
            }
        }
    }
}

/// The configuration of one process that is all agents. They know only the first node.
fn agents(first: &DemoNode, servers: &[DemoServer]) -> String {
    let mut text = "workers.count = 1\nadmin.bind = 'off'\n".to_owned();
    text.extend(
        servers.iter().map(|server| format!("pool.{}.targets = ['{}']\n", server.name, server.at)),
    );
    for (number, pool) in NAMES.iter().cycle().take(AGENTS).enumerate() {
        let name = format!("{pool}-{}", number / NAMES.len() + 1);
        text += &format!("[listener.{name}]\nprotocol = 'http'\npool = '{pool}'\n");
        text += &format!(
            "agent = {{ connect = 'http://{}', endpoint = 'colors', name = '{name}' }}\n",
            first.agents
        );
    }
    text
}

/// Moves the agent that has been at a node longest, preferably a busy one, and describes the move.
fn move_one(from: &DemoNode) -> Option<String> {
    let mut client = client(&from.api).ok()?;
    let agents: Vec<Agent> = client.read(&format!("{PREFIX}/agents")).ok()?;
    let Agent { id, name, .. } =
        agents.into_iter().max_by_key(|agent| (agent.streams > 0, agent.age_s))?;
    let path = format!("{PREFIX}/agents/{id}/move");
    let Moved { node, switched, .. } = client.submit(ChangeRequest::post(&path)).ok()?;
    let streams = match switched {
        0 => String::new(),
        1 => " with 1 open download".to_owned(),
        _ => format!(" with {switched} open downloads"),
    };
    Some(format!("; agent {} moved from {} to {node}{streams}", name.unwrap_or(id), from.name))
}

fn client(api: &str) -> Result<ApiClient, CliError> {
    ApiClient::new(&GlobalArgs {
        api: vec![api.parse().map_err(cannot_start)?],
        token: None,
        color: clap::ColorChoice::Never,
    })
}

fn cannot_start(error: impl std::fmt::Display) -> CliError {
    CliError::failed(format!("the demo cannot start: {error}"))
}

fn print_hints(first: &DemoNode, last: &DemoNode) {
    let program = shell_word(&std::env::args().next().unwrap_or_else(|| "evenkeel".to_owned()));
    print_line(&format!(
        "{AGENTS} agents have connected to {}, which spreads their tunnels, two each, over the cluster.",
        first.name
    ));
    print_line(&format!("Watch them move, in a browser:\n  {}/", first.api));
    print_line("Try, in another terminal:");
    print_line(&format!("  {program} status nodes --api {} --watch", first.api));
    print_line(&format!("  {program} status agents --api {}", first.api));
    print_line(&format!("  {program} node drain --api {} --wait", last.api));
    print_line(&commented(&format!("curl http://{}/", last.web), "every node reaches every agent"));
    print_line(&commented(
        &format!("kill -9 {}", last.process),
        &format!("{} dies: no request to the others fails", last.name),
    ));
    print_line("Press Enter here to add a node. Stop with Ctrl-C.\n");
}
