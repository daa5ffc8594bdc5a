//! The scheduler and the registry against simulated servers, in virtual time.

use std::collections::BTreeMap;
use std::fmt::Write;

use evenkeel_config::{EmptySource, load};
use evenkeel_health::Outcome;
use evenkeel_state::Registry;
use evenkeel_test_size::test_size;
use evenkeel_types::Reason;

use super::*;
use crate::spec::ProbeAddr;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// How a server responds.
#[derive(Debug, Clone, Copy)]
enum Behaviour {
    /// To one request after the other, each of which takes this long, even if its client has left.
    Serial(Duration),
    /// The same, but it never sees a request for which five others are waiting already.
    SmallBacklog(Duration),
    /// To any number at once, after this long.
    Parallel(Duration),
    /// The target accepts no connection.
    Silent,
    /// The target accepts connections, and never responds.
    Hanging,
    Refusing,
}

#[derive(Debug, Default)]
struct Server {
    busy_until: Option<Instant>,
    starts: Vec<Instant>,
}

struct World {
    registry: Registry,
    scheduler: ProbeScheduler,
    servers: BTreeMap<ProbeAddr, Server>,
    /// By the time at which they end.
    running: BTreeMap<(Instant, TargetId), Outcome>,
    now: Instant,
    generation: u64,
    /// How many probes have failed for a target that was not down.
    falls: usize,
    most_running: usize,
}

impl World {
    /// Each pool has these targets and further keys of an HTTP check.
    fn new(pools: impl IntoIterator<Item = (Vec<String>, String)>, seed: u64) -> Self {
        let mut text =
            "[listener.l]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'p0'\n".to_owned();
        for (number, (targets, keys)) in pools.into_iter().enumerate() {
            let health = format!("health = {{ check = 'http', {keys} }}");
            writeln!(text, "[pool.p{number}]\ntargets = {targets:?}\n{health}").unwrap();
        }
        let config = load(&text, "test", &EmptySource).unwrap_or_else(|error| panic!("{error}"));

        Self {
            registry: Registry::new(1, config, seed),
            scheduler: ProbeScheduler::new(TargetKind::Others, SplitMix64::new(seed)),
            servers: BTreeMap::new(),
            running: BTreeMap::new(),
            now: Instant::now(),
            generation: u64::MAX,
            falls: 0,
            most_running: 0,
        }
    }

    /// Sites with hosts of their own on one server.
    fn of_sites(count: usize, interval: &str) -> Self {
        let keys = |site| format!("host = 's{site}.test', interval = '{interval}'");
        Self::new((0..count).map(|site| (vec!["10.0.0.1:80".to_owned()], keys(site))), 1)
    }

    /// Runs for so long. Results are published every 10 ms.
    fn run(&mut self, duration: Duration, behaviour: impl Fn(&TargetProbeSpec) -> Behaviour) {
        let end = self.now + duration;
        while self.now < end {
            self.publish();
            let step_end = self.now + 10 * MS;
            loop {
                while let Some(spec) = self.scheduler.start(self.now) {
                    self.begin(&spec, behaviour(&spec));
                }

                let ending = self.running.keys().next().map(|(at, _)| *at);
                let next = ending.into_iter().chain(self.scheduler.next_due()).min();
                let Some(next) = next.filter(|at| *at < step_end) else { break };
                self.now = self.now.max(next);
                self.finish_due();
            }
            self.now = step_end;
        }
        self.publish();
    }

    fn publish(&mut self) {
        self.registry.flush();
        let snapshot = self.registry.snapshot();
        if std::mem::replace(&mut self.generation, snapshot.generation) != snapshot.generation {
            assert_eq!(self.scheduler.update(&snapshot, self.now), []);
        }
    }

    fn begin(&mut self, spec: &TargetProbeSpec, behaviour: Behaviour) {
        let now = self.now;
        let server = self.servers.entry(spec.address()).or_default();
        server.starts.push(now);

        let deadline = now + spec.timeout();
        let (end, outcome) = match behaviour {
            Behaviour::SmallBacklog(time) if server.busy_until > Some(now + 5 * time) => {
                (deadline, Outcome::ProbeOk)
            }
            Behaviour::Serial(time) | Behaviour::SmallBacklog(time) => {
                let done = server.busy_until.map_or(now, |busy| busy.max(now)) + time;
                (*server.busy_until.insert(done), Outcome::ProbeOk)
            }
            Behaviour::Parallel(time) => (now + time, Outcome::ProbeOk),
            Behaviour::Silent => {
                (now + spec.health.connect_timeout(), Outcome::ProbeFailed(Reason::ProbeTimeout))
            }
            Behaviour::Hanging => (deadline, Outcome::ProbeOk),
            Behaviour::Refusing => (now + MS, Outcome::ProbeFailed(Reason::ProbeRefused)),
        };
        let timeout = Outcome::ProbeFailed(Reason::ProbeTimeout);
        let outcome = if end < deadline { outcome } else { timeout };

        self.running.insert((end.min(deadline), spec.target), outcome);
        self.most_running = self.most_running.max(self.running.len());
    }

    fn finish_due(&mut self) {
        while let Some(entry) = self.running.first_entry().filter(|one| one.key().0 <= self.now) {
            let ((_, leader), outcome) = entry.remove_entry();
            let targets = self.scheduler.record(leader, outcome == Outcome::ProbeOk);
            self.scheduler.finish(leader, self.now);

            for (pool, target) in targets {
                let was_down = self.scheduler.targets[&target].is_down;
                self.falls += usize::from(!was_down && outcome != Outcome::ProbeOk);
                self.registry.health().handle(pool.as_str(), &[(target, outcome)]);
            }
        }
    }

    /// How many targets of the pools with this prefix are up.
    fn up(&self, prefix: &str) -> usize {
        let snapshot = self.registry.snapshot();
        let pools = snapshot.pools.values().filter(|pool| pool.name().as_str().starts_with(prefix));
        pools.flat_map(|pool| &pool.targets).filter(|one| one.health == HealthState::Up).count()
    }

    /// The most probes that any server has got within one second.
    fn peak_rate(&self) -> usize {
        let peak = |starts: &[Instant]| {
            let within =
                |first: usize| starts[first..].partition_point(|at| *at < starts[first] + SECOND);
            (0..starts.len()).map(within).max()
        };
        self.servers.values().filter_map(|server| peak(&server.starts)).max().unwrap_or(0)
    }

    fn probes(&self) -> usize {
        self.servers.values().map(|server| server.starts.len()).sum()
    }
}

fn addresses(net: u8, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("10.{net}.{}.{}:80", n / 250, n % 250 + 1)).collect()
}

#[test]
fn sites_on_a_small_server_come_up_and_stay_up() {
    let mut world = World::of_sites(150, "30s");
    world.run(100 * SECOND, |_| Behaviour::Serial(25 * MS));

    assert_eq!((world.up("p"), world.falls), (150, 0));
    assert!(world.peak_rate() <= 22, "{}", world.peak_rate());
    assert!(world.scheduler.take_late_pools().is_empty());
}

#[test]
fn a_server_that_cannot_carry_its_probes_stays_up_and_is_reported() {
    for server in [Behaviour::Serial(25 * MS), Behaviour::SmallBacklog(25 * MS)] {
        let mut world = World::of_sites(150, "1s");
        world.run(30 * SECOND, |_| server);

        assert_eq!((world.up("p"), world.falls), (150, 0), "{server:?}");
        assert!(!world.scheduler.take_late_pools().is_empty());

        world.run(5 * SECOND, |_| Behaviour::Refusing);
        world.run(15 * SECOND, |_| server);
        assert_eq!(world.up("p"), 150, "{server:?}");
    }
}

#[test]
fn a_distant_server_gets_all_its_probes_on_time() {
    let mut world = World::of_sites(150, "2s");
    world.run(10 * SECOND, |_| Behaviour::Parallel(200 * MS));
    world.scheduler.take_late_pools();

    let before = world.probes();
    world.run(20 * SECOND, |_| Behaviour::Parallel(200 * MS));
    assert!(world.probes() - before > 1400, "{}", world.probes() - before);
    assert!(world.scheduler.take_late_pools().is_empty());
}

#[test]
fn a_site_that_breaks_beside_slow_health_pages_is_found_down_on_time() {
    let slow = Behaviour::Parallel(600 * MS);
    let quick = Behaviour::Parallel(5 * MS);

    for (at_first, of_some_sites) in
        [(slow, slow), (quick, slow), (slow, quick), (slow, Behaviour::Silent)]
    {
        let serving = |spec: &TargetProbeSpec| {
            if spec.pool.as_str().ends_with('7') { of_some_sites } else { slow }
        };
        let mut world = World::of_sites(40, "2s");
        world.run(8 * SECOND, |_| at_first);
        assert_eq!((world.up("p"), world.falls), (40, 0));

        world.run(20 * SECOND, serving);
        world.run(7 * SECOND, |spec| {
            if spec.pool.as_str() == "p0" { Behaviour::Refusing } else { serving(spec) }
        });
        assert_eq!(world.up("p0"), 0, "{at_first:?}, then {of_some_sites:?}");
        assert!(world.up("p") >= 35);
    }
}

#[test]
fn no_probe_of_a_slow_page_times_out_on_a_server_with_one_thread() {
    for time in [100, 200, 300, 450, 600, 900] {
        let mut world = World::of_sites(40, "2s");
        world.run(60 * SECOND, |_| Behaviour::Serial(time * MS));

        assert_eq!((world.up("p"), world.falls), (40, 0), "{time} ms");
    }
}

#[test]
fn sites_recover_after_their_server_has_hung() {
    let mut world = World::of_sites(150, "30s");
    world.run(20 * SECOND, |_| Behaviour::Serial(25 * MS));
    world.run(110 * SECOND, |_| Behaviour::Silent);
    assert_eq!(world.up("p"), 0);

    let before = world.probes();
    world.run(10 * SECOND, |_| Behaviour::Silent);
    assert!(world.probes() - before <= 11, "one at a time: {}", world.probes() - before);

    world.run(30 * SECOND, |_| Behaviour::Serial(25 * MS));
    assert_eq!(world.up("p"), 150);
}

#[test]
fn a_shared_server_that_hangs_is_found_down_on_time() {
    for (behaviour, seconds) in [(Behaviour::Silent, 9), (Behaviour::Hanging, 25)] {
        let mut world = World::of_sites(150, "2s");
        world.run(5 * SECOND, |_| Behaviour::Parallel(5 * MS));
        world.run(seconds * SECOND, |_| behaviour);

        assert_eq!(world.up("p"), 0);
    }
}

#[test]
fn sites_that_hang_do_not_delay_the_others_on_their_server() {
    let mut world = World::of_sites(50, "2s");
    let hangs = |spec: &TargetProbeSpec| spec.pool.as_str().starts_with("p1");
    let with_others =
        |others| move |spec: &TargetProbeSpec| if hangs(spec) { Behaviour::Silent } else { others };

    world.run(20 * SECOND, with_others(Behaviour::Parallel(5 * MS)));
    assert_eq!((world.up("p"), world.up("p1")), (39, 0));

    world.run(7 * SECOND, with_others(Behaviour::Refusing));
    assert_eq!(world.up("p"), 0);
}

#[test]
fn identical_probes_share_one_result_and_recover_together() {
    let pool = (vec!["10.0.0.1:80".to_owned()], "interval = '30s'".to_owned());
    let mut world = World::new(vec![pool; 150], 1);
    world.run(50 * SECOND, |_| Behaviour::Serial(25 * MS));
    assert_eq!((world.up("p"), world.probes()), (150, 2));

    world.run(100 * SECOND, |_| Behaviour::Refusing);
    assert_eq!(world.up("p"), 0);
    world.run(600 * MS, |_| Behaviour::Serial(25 * MS));
    assert_eq!(world.up("p"), 150);
}

#[test]
fn a_single_pool_starts_and_recovers_at_once_even_after_timeouts() {
    let mut world = World::new([(addresses(0, 3), "interval = '10s'".to_owned())], 1);
    world.run(110 * MS, |_| Behaviour::Parallel(5 * MS));
    assert_eq!(world.up("p"), 3);

    world.run(60 * SECOND, |_| Behaviour::Silent);
    assert_eq!(world.up("p"), 0);
    world.run(1300 * MS, |_| Behaviour::Parallel(5 * MS));
    assert!(world.up("p") > 0);
}

#[test]
fn silent_targets_do_not_delay_another_pool() {
    let keys = || "interval = '2s'".to_owned();
    let one_pool = vec![(addresses(1, 2000), keys())];
    let many_pools = addresses(1, 1000).into_iter().map(|one| (vec![one], keys())).collect();

    for silent in [one_pool, many_pools] {
        let mut world = World::new([(addresses(0, 2), keys())].into_iter().chain(silent), 1);
        let with_first = |first| {
            move |spec: &TargetProbeSpec| {
                if spec.pool.as_str() == "p0" { first } else { Behaviour::Silent }
            }
        };
        world.run(4 * SECOND, with_first(Behaviour::Parallel(5 * MS)));
        assert_eq!(world.up("p0"), 2);

        world.run(6700 * MS, with_first(Behaviour::Refusing));
        assert_eq!(world.up("p0"), 0);
        assert!(world.most_running <= slots::ALL_SLOTS);
    }
}

#[test]
#[ignore = "takes long"]
fn any_server_that_can_carry_its_probes_ends_up_available() {
    for seed in 0..test_size(5, 20) {
        let mut random = SplitMix64::new(seed);
        let mut below = |bound: u64| usize::try_from(random.next_u64() % bound).unwrap();
        let servers = addresses(0, 1 + below(3));

        let mut rates = vec![0.0; servers.len()];
        let pools: Vec<_> = (0..=below(60))
            .map(|_| {
                let server = below(servers.len() as u64);
                let seconds = [2, 5, 10, 30][below(4)];
                rates[server] += 1.0 / f64::from(seconds);
                let keys = format!("host = 's{}.test', interval = '{seconds}s'", below(100));
                (vec![servers[server].clone()], keys)
            })
            .collect();
        let count = pools.len();

        // The busiest server is busy with its probes for 10 to 90 % of the time.
        let load = [0.1, 0.5, 0.9][below(3)];
        let busiest = rates.iter().copied().fold(0.0, f64::max);
        let serving = Behaviour::Serial(Duration::from_secs_f64(load / busiest).min(450 * MS));
        let outage =
            [Behaviour::Silent, Behaviour::Refusing, Behaviour::Serial(2 * SECOND)][below(3)];

        let mut world = World::new(pools, seed);
        world.run(40 * SECOND, |_| serving);
        assert_eq!((world.up("p"), world.falls), (count, 0), "seed {seed}");

        world.run(SECOND * u32::try_from(below(40)).unwrap(), |_| outage);
        world.run(300 * SECOND, |_| serving);
        assert_eq!(world.up("p"), count, "seed {seed}");
    }
}
