//! Visitors and crawlers, each from an address of its own on the loopback interface. All of them send a
//! browser's headers, but only visitors solve puzzles.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use aws_lc_rs::pbkdf2;
use evenkeel_testkit::SplitMix64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::application::{Application, EXPENSIVE_PATH, WORKERS};

const REGULARS: u32 = 20;
/// The mean rates of regular and of new visitors, per second.
const VISITOR_RATES: [u64; 2] = [3, 1];
/// A page that takes longer counts as lost. This includes the time for a puzzle.
const PATIENCE: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(2);
const STEPS_PER_SECOND: u64 = 500;

#[derive(Debug, Clone, Copy)]
pub(super) enum Crawler {
    FiveAddresses,
    OneNetwork,
    NewAddresses,
}

impl Crawler {
    pub(super) const ALL: [Self; 3] = [Self::FiveAddresses, Self::OneNetwork, Self::NewAddresses];

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::FiveAddresses => "Five addresses, just under the limit, on an expensive page",
            Self::OneNetwork => "One network of 250 addresses",
            Self::NewAddresses => "A new network for each request",
        }
    }

    /// Requests per second: between four and five times the capacity.
    fn rate(self) -> u64 {
        if matches!(self, Self::FiveAddresses) { 90 } else { 160 }
    }

    /// The address and the path of its request with this number.
    fn request(self, number: u32) -> (Ipv4Addr, &'static str) {
        match self {
            Self::FiveAddresses => (address(100 + number % 5, 1), EXPENSIVE_PATH),
            Self::OneNetwork => (address(100, 1 + number % 250), "/"),
            Self::NewAddresses => (address(5_000 + number % 60_000, 1), "/"),
        }
    }
}

/// Returns the percentages of the pages of regular and of new visitors, and of the application's busy time.
pub(super) async fn run(
    proxy: SocketAddr,
    application: &Application,
    crawler: Crawler,
    length: Duration,
) -> [u64; 3] {
    for regular in 0..REGULARS {
        visit(proxy, address(regular, 1)).await;
    }

    let random = &mut SplitMix64::new(1);
    let mut visits = [JoinSet::new(), JoinSet::new()];
    let mut crawled = 0;
    let busy_before = application.busy_time();
    let begun = Instant::now();

    for step in 0..length.as_secs() * STEPS_PER_SECOND {
        sleep_until(begun + STEP * step as u32).await;

        if u64::from(crawled) * STEPS_PER_SECOND <= step * crawler.rate() {
            let (from, path) = crawler.request(crawled);
            tokio::spawn(timeout(PATIENCE, get(proxy, from, path, String::new())));
            crawled += 1;
        }

        let networks = [random.below(REGULARS.into()) as u32, 200 + visits[1].len() as u32];
        for ((visits, rate), network) in visits.iter_mut().zip(VISITOR_RATES).zip(networks) {
            if random.below(STEPS_PER_SECOND) < rate {
                visits.spawn(timeout(PATIENCE, visit(proxy, address(network, 1))));
            }
        }
    }

    let busy = (application.busy_time() - busy_before).div_duration_f64(length * WORKERS as u32);
    let mut percentages = [0, 0, (busy * 100.0) as u64];
    for (percentage, visits) in percentages.iter_mut().zip(visits) {
        let results = visits.join_all().await;
        let served = results.iter().filter(|result| matches!(result, Ok(Some(())))).count();
        *percentage = (served * 100 / results.len().max(1)) as u64;
    }
    percentages
}

fn address(network: u32, host: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(127, 0, 1, 0).to_bits() + (network << 8) + host)
}

/// `None` unless the visitor has got its page.
async fn visit(proxy: SocketAddr, from: Ipv4Addr) -> Option<()> {
    let mut response = get(proxy, from, "/", String::new()).await?;

    if response.contains("data-puzzle") {
        let solution = tokio::task::spawn_blocking(move || solve(&response)).await.ok()??;
        let solved = get(proxy, from, "/", format!("x-evenkeel-solution: {solution}\r\n")).await?;

        let cookie = between(&solved, "set-cookie: ", ";")?;
        response = get(proxy, from, "/", format!("cookie: {cookie}\r\n")).await?;
    }
    response.starts_with("HTTP/1.1 200").then_some(())
}

async fn get(proxy: SocketAddr, from: Ipv4Addr, path: &str, fields: String) -> Option<String> {
    const FIELDS: &str =
        "host: site.test\r\naccept: text/html\r\nsec-fetch-dest: document\r\nconnection: close\r\n";

    let socket = TcpSocket::new_v4().ok()?;
    socket.bind((from, 0).into()).ok()?;
    let mut stream = socket.connect(proxy).await.ok()?;
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\n{FIELDS}{fields}\r\n").as_bytes())
        .await
        .ok()?;

    let mut response = String::new();
    stream.read_to_string(&mut response).await.ok()?;
    Some(response)
}

/// Does what the script of a challenge's page does.
fn solve(page: &str) -> Option<String> {
    let value = |name: &str| between(page, &format!("data-{name}=\""), "\"");
    let puzzle = value("puzzle")?;
    let iterations = value("iterations")?.parse().ok()?;
    let zero_bits: u32 = value("zero-bits")?.parse().ok()?;

    let solves = |number: &String| {
        let mut hash = [0; 4];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            iterations,
            number.as_bytes(),
            puzzle.as_bytes(),
            &mut hash,
        );
        u32::from_be_bytes(hash).leading_zeros() >= zero_bits
    };
    let numbers = (0..u32::MAX).map(|number| number.to_string()).filter(solves);
    let numbers: Vec<_> = numbers.take(value("numbers")?.parse().ok()?).collect();

    Some(format!("{puzzle}.{}", numbers.join(".")))
}

fn between<'t>(text: &'t str, before: &str, after: &str) -> Option<&'t str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}
