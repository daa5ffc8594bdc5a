//! The requests that show how a running balancer treats one aspect of balancing.
//!
//! An experiment yields findings, such as "keeps each client on one server". Evenkeel must have all
//! findings of the original. Where it may be more lenient, only the lenient outcome is a finding.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_import::{Aspect, SampleRequest, SessionNames};

use super::activity::Activity;
use super::message::{
    DELAY_HEADER, ECHO_HEADER, ISSUE_HEADER, Message, OVERLAP_HEADER, SERVER_HEADER,
};
use super::observe::{PoolRequest, send};

/// With these numbers, a random choice between two servers looks like affinity once in 2^24 runs.
const CLIENTS: usize = 8;
const REQUESTS_PER_CLIENT: usize = 4;
const DISTINCT_REQUESTS: usize = 48;
/// One more than a rate limit of the copy admits.
const RATE_ROUNDS: usize = 4;
const BURST_REQUESTS: usize = 12;
const MAX_CONCURRENT: usize = 32;
/// Long enough for concurrent requests to overlap.
const OVERLAP_DELAY_MS: u64 = 100;
/// Five times the short timeout of the copy.
const LATE_DELAY_MS: u64 = 1_000;
/// Four intervals of the copy's probes.
const PROBE_WAIT: Duration = Duration::from_millis(400);
/// Below and above nginx's default limit.
const BODY_KIB: [usize; 2] = [512, 10 << 10];
/// Numbers repeated requests. A stored response echoes the number of an earlier one.
const ROUND_HEADER: &str = "x-proof-round";
const CACHE_ROUNDS: usize = 3;

/// What a balancer does with the requests for a pool.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Finding {
    pub(super) pool: String,
    pub(super) behaviour: String,
}

pub(super) struct Experiment<'a> {
    pub(super) requests: &'a [PoolRequest<'a>],
    pub(super) names: &'a SessionNames,
    pub(super) activity: &'a Activity,
}

impl Experiment<'_> {
    pub(super) fn run(&self, aspect: Aspect) -> BTreeSet<Finding> {
        match aspect {
            Aspect::Affinity => self.sessions().into_iter().chain(self.spread()).collect(),
            Aspect::ServerLimits | Aspect::ListenerLimits => self.concurrency(aspect),
            Aspect::RateLimits => self.rates(),
            Aspect::ForwardedHeaders => self.forwarded_headers(),
            Aspect::Bursts => self.bursts(),
            Aspect::Bodies => self.bodies(),
            Aspect::Caching => self.repetitions(),
            Aspect::Probes => self.probes(),
            Aspect::Timeouts => self.timeouts(),
        }
    }

    /// Each client alternates between all pools, so that their cookies can disturb each other.
    fn sessions(&self) -> BTreeSet<Finding> {
        let mut unstable = BTreeSet::new();
        for client in 0..CLIENTS {
            let mut jar = BTreeMap::new();
            let mut servers = BTreeMap::new();
            for request in self.requests.repeat(REQUESTS_PER_CLIENT) {
                let server = self.visit(delayed(&request, 0), client, &mut jar);
                if server.is_none()
                    || *servers.entry(request.target).or_insert_with(|| server.clone()) != server
                {
                    unstable.insert(request.target);
                }
            }
        }

        let stable = self.requests.iter().filter(|request| !unstable.contains(request.target));
        stable.map(|request| finding(request, "keeps each client on one server")).collect()
    }

    fn spread(&self) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        for request in self.requests {
            let mut servers = BTreeSet::new();
            for number in 0..DISTINCT_REQUESTS {
                let mut sample = delayed(request, 0);
                // A longer path may lead to another pool, so half of the requests keep theirs.
                if number >= DISTINCT_REQUESTS / 2 {
                    sample.path += &number.to_string();
                }
                servers.extend(self.visit(sample, CLIENTS + number, &mut BTreeMap::new()));
                if servers.len() > 1 {
                    findings.insert(finding(request, "spreads different clients over its servers"));
                    break;
                }
            }
        }
        findings
    }

    /// Sends a request as this client, stores the new cookies, and returns the server.
    fn visit(
        &self,
        mut sample: SampleRequest,
        client: usize,
        jar: &mut BTreeMap<String, String>,
    ) -> Option<String> {
        let id = format!("client{client}");
        for name in &self.names.sent {
            let separator = if sample.query.is_empty() { '?' } else { '&' };
            sample.query += &format!("{separator}{name}={id}");
            sample.headers.push((name.clone(), id.clone()));
            jar.insert(name.clone(), id.clone());
        }
        for name in &self.names.issued {
            sample.headers.push(match jar.contains_key(name) {
                true => (name.clone(), id.clone()),
                false => (ISSUE_HEADER.to_owned(), format!("{name}={id}")),
            });
        }
        if !jar.is_empty() {
            let pairs: Vec<_> = jar.iter().map(|(name, value)| format!("{name}={value}")).collect();
            sample.headers.push(("cookie".to_owned(), pairs.join("; ")));
        }

        let response = served(&sample)?;
        let cookies = response
            .values("set-cookie")
            .filter_map(|line| line.split(';').next()?.split_once('='));
        jar.extend(cookies.map(|(name, value)| (name.to_owned(), value.to_owned())));
        response.values(SERVER_HEADER).next().map(str::to_owned)
    }

    fn concurrency(&self, aspect: Aspect) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        for request in self.requests {
            // Without a limit, some server must get two requests at once.
            let count = request.pool.targets.len() + 2;
            let responses =
                send_together(&vec![delayed(request, OVERLAP_DELAY_MS); count.min(MAX_CONCURRENT)]);
            if responses.iter().all(Option::is_some) {
                findings.insert(finding(request, "serves all clients beyond the limit"));
            }

            let mut overlaps =
                responses.iter().flatten().flat_map(|one| one.values(OVERLAP_HEADER));
            let is_limited = match aspect {
                Aspect::ServerLimits => {
                    count <= MAX_CONCURRENT && overlaps.all(|overlap| overlap != "same")
                }
                _ => overlaps.all(|overlap| overlap == "none"),
            };
            if is_limited {
                findings.insert(finding(request, "keeps to the limit"));
            }
        }
        findings
    }

    /// Uses only the first listener, since each of ours counts by itself.
    fn rates(&self) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        for request in self.requests {
            if request.sample.address == self.requests[0].sample.address {
                let count = (0..RATE_ROUNDS).filter_map(|_| served(&delayed(request, 0))).count();
                findings
                    .insert(finding(request, &format!("admits {count} of {RATE_ROUNDS} requests")));
            }
        }
        findings
    }

    fn bursts(&self) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        for request in self.requests {
            let samples = vec![delayed(request, 0); BURST_REQUESTS];
            if send_together(&samples).iter().all(Option::is_some) {
                findings.insert(finding(request, "serves a burst of concurrent requests"));
            }
            if samples[..RATE_ROUNDS].iter().all(|sample| served(sample).is_some()) {
                findings.insert(finding(request, "serves sequential requests after a burst"));
            }
        }
        findings
    }

    fn forwarded_headers(&self) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        for request in self.requests {
            for (name, value) in
                [("x-forwarded-proto", "https"), ("x-forwarded-host", "front.invalid")]
            {
                let mut sample = delayed(request, 0);
                sample.headers.retain(|(own, _)| own != name);
                sample.headers.push((name.to_owned(), value.to_owned()));

                if let Some(response) = served(&sample) {
                    let verb = if echoed(&response, name) == Some(value) {
                        "passes on"
                    } else {
                        "replaces"
                    };
                    findings.insert(finding(request, &format!("{verb} {name}: {value}")));
                }
            }
        }
        findings
    }

    fn bodies(&self) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        for request in self.requests {
            for kib in BODY_KIB {
                let mut sample = SampleRequest { method: "POST".to_owned(), ..delayed(request, 0) };
                sample.headers.push(("content-length".to_owned(), (kib << 10).to_string()));
                if served(&sample).is_some() {
                    findings.insert(finding(request, &format!("forwards a body of {kib} KiB")));
                }
            }
        }
        findings
    }

    fn repetitions(&self) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        for request in self.requests {
            for (kind, cookie) in [("with", Some("proof=1")), ("without", None)] {
                for round in 0..CACHE_ROUNDS {
                    let round = round.to_string();
                    let mut sample = delayed(request, 0);
                    sample.headers.push((ROUND_HEADER.to_owned(), round.clone()));
                    sample
                        .headers
                        .extend(cookie.map(|pair| ("cookie".to_owned(), pair.to_owned())));

                    if let Some(response) = served(&sample)
                        && echoed(&response, ROUND_HEADER).is_some_and(|seen| seen != round)
                    {
                        findings.insert(finding(request, &format!("caches {kind} a cookie")));
                    }
                }
            }
        }
        findings
    }

    fn probes(&self) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        for status in ["200", "302", "404"] {
            self.activity.set_probe_status(Some(status));
            std::thread::sleep(PROBE_WAIT);
            for request in self.requests {
                let verb = if served(&delayed(request, 0)).is_some() { "uses" } else { "avoids" };
                findings
                    .insert(finding(request, &format!("{verb} servers whose probes get {status}")));
            }
        }
        self.activity.set_probe_status(None);
        findings
    }

    fn timeouts(&self) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        for requests in self.requests.chunks(MAX_CONCURRENT) {
            let samples: Vec<_> = requests.iter().map(|one| delayed(one, LATE_DELAY_MS)).collect();
            for (request, response) in requests.iter().zip(send_together(&samples)) {
                let verb = if response.is_some() { "waits for" } else { "gives up on" };
                findings.insert(finding(
                    request,
                    &format!("{verb} a response that exceeds the shortest timeout"),
                ));
            }
        }
        findings
    }
}

fn finding(request: &PoolRequest<'_>, behaviour: &str) -> Finding {
    Finding { pool: request.target.to_owned(), behaviour: behaviour.to_owned() }
}

fn delayed(request: &PoolRequest<'_>, ms: u64) -> SampleRequest {
    let mut sample = request.sample.clone();
    sample.headers.push((DELAY_HEADER.to_owned(), format!("{ms} {}", request.target)));
    sample
}

/// The response, if it comes from the target that the request is for.
fn served(sample: &SampleRequest) -> Option<Message> {
    send(sample).ok()?.filter(|response| response.values(SERVER_HEADER).next().is_some())
}

/// The last value of a request header, as the target has received it.
fn echoed<'m>(response: &'m Message, name: &str) -> Option<&'m str> {
    response
        .values(ECHO_HEADER)
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
        .last()
}

fn send_together(samples: &[SampleRequest]) -> Vec<Option<Message>> {
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for sample in samples {
            threads.push(scope.spawn(move || served(sample)));
        }
        threads.into_iter().map(|thread| thread.join().ok()?).collect()
    })
}
