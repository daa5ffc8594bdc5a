//! `evenkeel demo --crawler`: the same crawler and visitors at two sites, of which one has a fair queue.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use evenkeel_server::load_text;

use super::server::EXPENSIVE_PATH;
use super::{ADMIN_PORT, DemoServer, LOOPBACK, NAMES, PortClaims, WEB_PORT, print_line};
use crate::exit::Exit;
use crate::output::CliError;
use crate::serve;

const HOSTS: [&str; 2] = ["plain.localhost", "fair.localhost"];
const VISITORS: u32 = 4;
const VISITOR_INTERVAL: Duration = Duration::from_millis(500);
/// Four times what a site can serve.
const CRAWLER_INTERVAL: Duration = Duration::from_millis(25);
/// Each visitor has been served by then.
const CRAWLER_DELAY: Duration = Duration::from_secs(3);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The first of the addresses that are reserved for benchmarks (RFC 2544).
const FIRST_ADDRESS: u32 = Ipv4Addr::new(198, 18, 0, 1).to_bits();

/// For each site, how many requests of visitors have failed, and how many were served.
static VISITS: [[AtomicU32; 2]; 2] = [const { [const { AtomicU32::new(0) }; 2] }; 2];

pub(super) fn run() -> Result<Exit, CliError> {
    let server = DemoServer::start(NAMES[0], SocketAddr::from((LOOPBACK, 0)))
        .map_err(|error| CliError::failed(format!("the demo cannot start its server: {error}")))?;

    let mut claims = PortClaims::default();
    let web = claims.free_or_any(WEB_PORT);
    let admin = claims.free_or_any(ADMIN_PORT);
    let config = load_text(&config(web, admin, server.at), Path::new("demo"))
        .map_err(|problems| CliError::failed(problems.render(false)))?;

    print_line(&format!(
        "Two sites can serve 10 pages per second each, and have {VISITORS} regular visitors.\n\
         A crawler asks each site for 40 pages per second, from ever new addresses.\n\
         Only {} has `limits.fair = true`. Watch both at http://{admin}/, and stop with Ctrl-C.\n",
        HOSTS[1]
    ));

    thread::spawn(move || visit(web));
    thread::spawn(move || crawl(web));
    thread::spawn(report);
    serve::run_config(config)
}

fn config(web: SocketAddr, admin: SocketAddr, server: SocketAddr) -> String {
    let site = |host: &str, is_fair: bool| {
        format!(
            "[site.'{host}']\nlistener = 'web'\nlimits.fair = {is_fair}\n\
             targets = [{{ address = '{server}', max_connections = 2 }}]\n"
        )
    };

    format!(
        "grace = '2s'\n[admin]\nbind = '{admin}'\naudit_log = '/dev/null'\n\
         [listener.web]\nbind = '{web}'\nprotocol = 'http'\nhttp.trust_forwarded = ['127.0.0.1']\n{}{}",
        site(HOSTS[0], false),
        site(HOSTS[1], true)
    )
}

fn visit(web: SocketAddr) {
    for visitor in (0..VISITORS).cycle() {
        thread::sleep(VISITOR_INTERVAL);

        for (host, counts) in HOSTS.into_iter().zip(&VISITS) {
            thread::spawn(move || {
                // The balancer may not listen yet.
                if let Ok(is_served) = get_page(web, host, address(visitor, 0)) {
                    counts[usize::from(is_served)].fetch_add(1, Relaxed);
                }
            });
        }
    }
}

fn crawl(web: SocketAddr) {
    thread::sleep(CRAWLER_DELAY);

    for host_part in (0..250).cycle() {
        for network in VISITORS..512 {
            thread::sleep(CRAWLER_INTERVAL);
            for host in HOSTS {
                thread::spawn(move || get_page(web, host, address(network, host_part)));
            }
        }
    }
}

fn report() {
    thread::sleep(CRAWLER_DELAY);
    VISITS.iter().flatten().for_each(|count| count.store(0, Relaxed));

    loop {
        thread::sleep(REPORT_INTERVAL);

        let [plain, fair] = VISITS.each_ref().map(|counts| {
            let [failed, served] = counts.each_ref().map(|count| count.load(Relaxed));
            format!("{served} of {}", failed + served)
        });
        print_line(&format!(
            "The visitors got {plain} pages at {}, and {fair} at {}.",
            HOSTS[0], HOSTS[1]
        ));
    }
}

fn address(network: u32, host_part: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST_ADDRESS + (network << 8) + host_part)
}

/// Returns whether the page was served. The balancer takes `client` from a header.
fn get_page(web: SocketAddr, host: &str, client: Ipv4Addr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(web)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let fields = format!("host: {host}\r\nx-forwarded-for: {client}\r\nconnection: close");
    stream.write_all(format!("GET {EXPENSIVE_PATH} HTTP/1.1\r\n{fields}\r\n\r\n").as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response.starts_with("HTTP/1.1 200"))
}
