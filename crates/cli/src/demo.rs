//! `evenkeel demo`: a balancer and three small servers on loopback, so that new users have
//! something to try, and to break, within a minute.

mod cluster;
mod crawler;
mod server;
mod state;
mod traffic;

use std::io::{BufRead, BufReader, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use evenkeel_server::load_text;
use evenkeel_types::shell_word;

use self::state::DemoState;
use crate::cli::Demo;
use crate::exit::Exit;
use crate::output::CliError;
use crate::progress::Progress;
use crate::serve;

const NAMES: [&str; 3] = ["red", "green", "blue"];

/// The ports that people expect, and that the documentation mentions.
const WEB_PORT: u16 = 8080;
const SECURE_PORT: u16 = 8443;
const ADMIN_PORT: u16 = 9900;
const LOOPBACK: [u8; 4] = [127, 0, 0, 1];

/// How long a killed server stays down: long enough to see the others respond in its place a few
/// times.
const RESTART_DELAY: Duration = Duration::from_secs(10);

/// Runs the demo until it is stopped, or one of its servers until the demo ends.
pub(crate) fn run(demo: &Demo) -> Result<Exit, CliError> {
    if let Some((name, at)) = demo.server() {
        return server::run(name, at);
    }
    if let Some(config) = &demo.balancer {
        return cluster::serve(config);
    }
    if demo.cluster.is_some() {
        return cluster::run(!demo.no_traffic);
    }
    if demo.crawler {
        return crawler::run();
    }
    let failed =
        |name, error| CliError::failed(format!("the demo cannot start its server {name}: {error}"));
    let progress = Progress::waiting("starting three servers, and making a certificate");
    let any = SocketAddr::from((LOOPBACK, 0));
    let started =
        NAMES.map(|name| DemoServer::start(name, any).map_err(|error| failed(name, error)));
    let servers = started.into_iter().collect::<Result<Vec<_>, _>>()?;
    let release = DemoServer::start(server::BAD_RELEASE, any)
        .map_err(|error| failed(server::BAD_RELEASE, error))?;
    let mut claims = PortClaims::default();
    let addrs = DemoAddresses {
        web: claims.free_or_any(WEB_PORT),
        secure: claims.free_or_any(SECURE_PORT),
        admin: claims.free_or_any(ADMIN_PORT),
    };
    let state = DemoState::open()?;
    let text = config(&addrs, &state.dir, &servers);
    let config = load_text(&text, Path::new("demo"))
        .map_err(|problems| CliError::failed(problems.render(false)))?;
    // Print the program's name as it was called, so that the examples can be pasted.
    let program = shell_word(&std::env::args().next().unwrap_or_else(|| "evenkeel".to_owned()));
    drop(progress);
    if !demo.no_traffic {
        print_line(&format!(
            "The demo sends {} requests per second; --no-traffic turns that off.",
            traffic::REQUESTS_PER_SECOND
        ));
        traffic::start(addrs.web);
    }
    print_hints(&program, &addrs, &servers, &release);
    for server in servers {
        std::thread::spawn(|| server.supervise());
    }
    let exit = serve::run_config(config)?;
    print_line(&format!(
        "\nThat was the demo. With your own servers:\n  {program} http {} HOST:PORT HOST:PORT",
        addrs.web
    ));
    Ok(exit)
}

/// The addresses of the demo.
struct DemoAddresses {
    web: SocketAddr,
    /// The same over TLS.
    secure: SocketAddr,
    admin: SocketAddr,
}

/// Changes are reported as events and not recorded anywhere else, to keep JSON out of the output.
fn config(addrs: &DemoAddresses, state_dir: &Path, servers: &[DemoServer]) -> String {
    let DemoAddresses { web, secure, admin } = addrs;
    let history = state_dir.join("history/demo.db");
    let targets: Vec<String> = servers
        .iter()
        .map(|server| format!("{{ name = '{}', address = '{}' }}", server.name, server.at))
        .collect();
    format!(
        "state_dir = {state_dir:?}\nhistory = {{ file = {history:?}, size = '32MiB' }}\ngrace = \"2s\"\n[admin]\nbind = \"{admin}\"\naudit_log = \"/dev/null\"\n\
         [listener.web]\nbind = \"{web}\"\nprotocol = \"http\"\npool = \"colors\"\n\
         [listener.secure]\nbind = \"{secure}\"\nprotocol = \"http\"\npool = \"colors\"\n\
         tls.automatic.names = [\"localhost\", \"127.0.0.1\"]\nhttp3 = true\n\
         [pool.colors]\nalgorithm = \"auto\"\ntargets = [{}]\n\
         [pool.colors.health]\ncheck = \"http\"\npath = \"/healthz\"\ninterval = \"1s\"\n",
        targets.join(", ")
    )
}

/// Keeps other demos away from our ports while it exists: a port that was found free stays so until
/// the balancer binds it.
///
/// A claim is a named socket. Like a port, it ends with its process.
#[derive(Default)]
struct PortClaims(Vec<UnixListener>);

impl PortClaims {
    /// The expected port, or any free one if that is taken.
    fn free_or_any(&mut self, port: u16) -> SocketAddr {
        let at = |port: u16| SocketAddr::from((LOOPBACK, port));
        let free = |port: u16| {
            let address = TcpListener::bind(at(port)).and_then(|listener| listener.local_addr());
            // HTTP/3 takes the same port.
            address.and_then(|address| std::net::UdpSocket::bind(address).map(|_| address)).ok()
        };
        let expected = if self.claim(port) { free(port) } else { None };
        expected.or_else(|| (0..10).find_map(|_| free(0))).unwrap_or_else(|| at(port))
    }

    /// Returns `false` if another demo was first.
    fn claim(&mut self, port: u16) -> bool {
        match evenkeel_net::bind_named(&format!("evenkeel-demo-{port}")) {
            Ok(claim) => {
                self.0.push(claim);
                true
            }
            Err(error) => error.kind() != ErrorKind::AddrInUse,
        }
    }
}

/// Why an address does not have the expected port, if it has another.
fn other_port(wanted: u16, got: SocketAddr) -> Option<String> {
    (wanted != got.port()).then(|| format!("Port {wanted} is in use, so this is {}.", got.port()))
}

fn print_hints(program: &str, addrs: &DemoAddresses, servers: &[DemoServer], release: &DemoServer) {
    let DemoAddresses { web, secure, admin } = addrs;
    let names: Vec<String> =
        servers.iter().map(|server| format!("{} on {}", server.name, server.at)).collect();
    print_line(&format!("Three small servers: {}.", names.join(", ")));
    for (wanted, got) in [(WEB_PORT, web), (SECURE_PORT, secure), (ADMIN_PORT, admin)] {
        if let Some(hint) = other_port(wanted, *got) {
            print_line(&hint);
        }
    }
    let api =
        if admin.port() == ADMIN_PORT { String::new() } else { format!(" --api http://{admin}") };
    let [first, second, last] = servers else { return };
    print_line(&format!(
        "\
Watch, in a browser:
  http://{admin}/
Try, in another terminal:
{}
{}
{}
{}
  {program} status targets{api} --watch
  {program} target drain colors {}{api}
  curl http://{admin}/metrics
Deploy a bad release, which passes its health check, and watch it being rolled back:
  {program} deploy colors {release} --canary 25% --for 1m{api}
Deploy it without a canary, ask after ten seconds what is wrong, and go back:
  {program} deploy colors {release}{api}
  {program} status{api}
  {program} deploy colors {} {} {}{api}
Stop with Ctrl-C. Then see how visitors are served beside a crawler:
  {program} demo --crawler
",
        commented(&format!("curl http://{web}/"), "repeat it: different servers respond"),
        commented(
            &format!("curl -k https://{secure}/"),
            "over TLS; after `evenkeel certificate trust`, without -k"
        ),
        commented(
            &format!("curl http://{}{}", second.at, server::SLOW_PATH),
            &format!("{} slows down: watch it get less traffic", second.name)
        ),
        commented(
            &format!("kill {}", first.process.id()),
            &format!("{} dies: watch the others take over", first.name)
        ),
        last.name,
        first.at,
        second.at,
        last.at,
        release = release.at
    ));
}

/// Formats a command with a comment, aligned whatever the lengths of ports and PIDs.
fn commented(command: &str, comment: &str) -> String {
    format!("  {command:<36}  # {comment}")
}

#[allow(clippy::print_stdout)] // printing is the demo's purpose
fn print_line(text: &str) {
    println!("{text}");
}

/// One of the demo's servers.
struct DemoServer {
    name: &'static str,
    at: SocketAddr,
    process: Child,
    /// The server exits when this is closed, so it never outlives the demo, however that ends.
    _alive: Option<ChildStdin>,
}

impl DemoServer {
    /// Starts a server; port 0 chooses a free one.
    fn start(name: &'static str, at: SocketAddr) -> std::io::Result<Self> {
        // The program's file may have been replaced since this process started.
        let mut process = Command::new(evenkeel_net::process::own_program()?)
            .arg0("evenkeel")
            .args(["demo", "--server", name, &at.to_string()])
            // Ctrl-C should reach only the balancer, which lets connections finish.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut address_line = String::new();
        if let Some(out) = process.stdout.take() {
            BufReader::new(out).read_line(&mut address_line)?;
        }
        let at = address_line
            .trim()
            .parse()
            .map_err(|_| std::io::Error::other("it did not report its address"))?;
        Ok(Self { name, at, _alive: process.stdin.take(), process })
    }

    /// Restarts the server whenever it is killed.
    fn supervise(mut self) {
        while self.process.wait().is_ok() {
            let Self { name, at, .. } = self;
            print_line(&format!(
                "{name} has died, and gets no more requests. It restarts in {} s.",
                RESTART_DELAY.as_secs()
            ));
            std::thread::sleep(RESTART_DELAY);
            match Self::start(name, at) {
                Ok(back) => self = back,
                Err(error) => return print_line(&format!("{name} cannot restart: {error}")),
            }
            print_line(&format!("{name} is running again, as process {}.", self.process.id()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_is_in_use_is_named_with_the_one_that_replaces_it() {
        let holder = TcpListener::bind(SocketAddr::from((LOOPBACK, 0))).unwrap();
        let taken = holder.local_addr().unwrap().port();
        let got = PortClaims::default().free_or_any(taken);
        let expected = format!("Port {taken} is in use, so this is {}.", got.port());
        assert_eq!(other_port(taken, got), Some(expected));
        assert_eq!(other_port(got.port(), got), None);
    }

    #[test]
    fn two_demos_that_start_at_once_get_different_ports() {
        let reserved = evenkeel_testkit::reserve_port();
        let port = reserved.addr().port();
        let mut first = PortClaims::default();
        let mut second = PortClaims::default();
        assert_eq!(first.free_or_any(port).port(), port);
        assert_ne!(second.free_or_any(port).port(), port, "the first does not listen yet");
    }

    #[test]
    fn program_path_is_quoted_for_the_shell() {
        for path in ["target/release/evenkeel", "/my tools/evenkeel", "/it's/$HOME/evenkeel"] {
            let printed = shell_word(path);
            let read =
                Command::new("sh").args(["-c", &format!("printf %s {printed}")]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&read.stdout), path, "{printed}");
        }
        assert_eq!(shell_word("./evenkeel"), "./evenkeel");
    }
}
