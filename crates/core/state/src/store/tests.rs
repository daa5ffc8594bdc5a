//! The routing state in isolation: the same commands at the same times have the same effects.

use evenkeel_config::{EmptySource, load};

use super::*;

const TARGETS: u32 = 5;

fn config(targets: &str, more: &str) -> Config {
    let text = format!(
        "[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"tcp\"\npool = \"app\"\n\
         [pool.app]\ntargets = [{targets}]\nhealth = {{ check = \"tcp\", fall = 2, rise = 1 }}\n{more}\n"
    );
    load(&text, "test", &EmptySource)
        .unwrap_or_else(|problems| panic!("{}", problems.render(false)))
}

fn address(number: u32) -> TargetAddr {
    format!("10.0.0.1:{}", number + 1).parse().unwrap()
}

fn new(seed: u64) -> RoutingState {
    let targets: Vec<_> = (0..TARGETS).map(|number| format!("\"{}\"", address(number))).collect();
    RoutingState::new(
        1,
        config(&targets.join(","), ""),
        seed,
        mpsc::channel(1).0,
        TokenKey::of(b""),
        |_| None,
        Duration::ZERO,
    )
}

/// The result of a run: the events of each change, and the state of all targets after it.
fn run(seed: u64) -> Vec<String> {
    let mut store = new(seed);
    let mut random = SplitMix64::new(seed);
    let mut now = Duration::ZERO;
    let mut history = Vec::new();
    for _ in 0..200 {
        now += Duration::from_millis(random.below(3_000));
        let target = address(random.below(u64::from(TARGETS)) as u32);
        let admin_state = random.below(3);
        let id = TargetId(random.below(u64::from(TARGETS)) as u32 + 1);
        let admin_state =
            [AdminState::Enabled, AdminState::Draining, AdminState::Disabled][admin_state as usize];
        let edit = TargetEdit { admin_state: Some(admin_state), ..TargetEdit::default() };
        let outcome = match random.below(4) {
            0 => Outcome::ProbeOk,
            1 => Outcome::ConnectErrors(random.below(6) as u32),
            _ => Outcome::ProbeFailed(Reason::ProbeRefused),
        };
        let (command, origin) = match random.below(10) {
            0 => (Command::Edit { pool: "app", address: &target, edit }, ChangeOrigin::Operator),
            1 => (Command::Remove { pool: "app", address: &target }, ChangeOrigin::Operator),
            2 | 3 => (Command::Tick, ChangeOrigin::Observer),
            _ => (
                Command::ReportOutcomes { pool: "app", outcomes: &[(id, outcome)] },
                ChangeOrigin::Observer,
            ),
        };
        let Ok(effects) = store.handle(command, origin, now) else { continue };
        assert!(
            effects.events.is_empty() || effects.snapshot.is_some(),
            "what is told is published"
        );
        if let Some(snapshot) = &effects.snapshot {
            let status = snapshot.pools["app"].targets.iter().map(|target| target.status());
            history.push(format!("{now:?} {:?} {:?}", status.collect::<Vec<_>>(), effects.events));
        }
    }
    history
}

#[test]
fn the_same_commands_at_the_same_times_have_the_same_effects() {
    for seed in 0..64 {
        let history = run(seed);
        assert!(history.len() > 5, "seed {seed}: nothing happened");
        assert_eq!(history, run(seed), "seed {seed}");
    }
}

#[test]
fn observer_changes_may_be_deferred_but_operator_changes_never() {
    let mut store = new(1);
    let now = Duration::from_secs(100);
    store.record_publish_time(Duration::from_secs(60), now);
    let outcomes = &[(TargetId(1), Outcome::ProbeOk)];
    let effects = store
        .handle(Command::ReportOutcomes { pool: "app", outcomes }, ChangeOrigin::Observer, now)
        .unwrap();
    assert!(effects.snapshot.is_none() && effects.deferred);
    let tick = store.handle(Command::Tick, ChangeOrigin::Observer, now).unwrap();
    assert!(tick.snapshot.is_none() && !tick.deferred && tick.due.is_some_and(|due| due > now));
    let address = address(2);
    let removed = store.handle(
        Command::Remove { pool: "app", address: &address },
        ChangeOrigin::Operator,
        now,
    );
    let reported: Vec<_> = removed.unwrap().events.into_iter().map(|(_, reason)| reason).collect();
    assert_eq!(reported, [Reason::ProbeSucceeded, Reason::Removed]);
}

#[test]
fn stale_addresses_are_reported_at_the_start_and_at_the_end() {
    let mut store = RoutingState::new(
        1,
        config("\"db:1\", \"10.0.0.1:1\"", ""),
        1,
        mpsc::channel(1).0,
        TokenKey::of(b""),
        |_| None,
        Duration::ZERO,
    );
    let since = std::time::SystemTime::UNIX_EPOCH;
    let stale = Some(StaleAddresses { since, reason: Reason::NameGone });
    let mut reported = |addresses: &[&str], stale| {
        let addresses = addresses.iter().map(|ip| ip.parse().unwrap()).collect();
        let command = Command::Resolved { host: "db", addresses, stale };
        let effects = store.handle(command, ChangeOrigin::Operator, Duration::ZERO).unwrap();
        let seen = |snapshot: Arc<Snapshot>| {
            snapshot.pools["app"].targets.iter().map(|t| t.stale).collect()
        };
        let stale: Option<Vec<_>> = effects.snapshot.map(seen);
        (stale, effects.events.into_iter().map(|(_, reason)| reason).collect::<Vec<_>>())
    };
    let fresh = Some(vec![None, None]);
    let one = ["10.0.0.2"];
    assert_eq!(reported(&one, None), (fresh.clone(), vec![]), "no probe has asked it yet");
    assert_eq!(reported(&one, None), (None, vec![]), "nothing new");
    assert_eq!(reported(&one, stale), (Some(vec![stale, None]), vec![Reason::NameGone]));
    assert_eq!(reported(&one, stale), (None, vec![]), "nothing new");
    assert_eq!(reported(&one, None), (fresh.clone(), vec![Reason::Resolved]));
    reported(&one, stale);
    assert_eq!(
        reported(&[], None),
        (fresh, vec![Reason::NotResolved]),
        "dropped, and that is all to tell"
    );
}

#[test]
fn a_rejected_command_changes_nothing() {
    let mut store = new(1);
    let address = "10.9.9.9:1".parse().unwrap();
    let commands = [
        Command::Remove { pool: "app", address: &address },
        Command::Remove { pool: "nope", address: &address },
        Command::Edit { pool: "app", address: &address, edit: TargetEdit::default() },
    ];
    for command in commands {
        assert!(store.handle(command, ChangeOrigin::Operator, Duration::ZERO).is_err());
    }
    let effects = store.handle(Command::Tick, ChangeOrigin::Operator, Duration::ZERO).unwrap();
    assert!(effects.snapshot.is_none() && effects.events.is_empty());
}

fn listed(addresses: &[&str]) -> Vec<evenkeel_config::Target> {
    let text = format!("targets = {addresses:?}");
    evenkeel_config::targets_of_toml(&text).unwrap()
}

/// A pool with the configured target `10.0.0.1:1` and a discovery source.
fn store_with_discovery() -> RoutingState {
    let config = config("\"10.0.0.1:1\"", "discover = { file = \"x\" }");
    RoutingState::new(1, config, 1, mpsc::channel(1).0, TokenKey::of(b""), |_| None, Duration::ZERO)
}

/// Each target with its status, after a discovery result has arrived or time has passed.
fn statuses_after(
    store: &mut RoutingState,
    response: Option<&[&str]>,
    seconds: u64,
) -> Vec<String> {
    let command = match response {
        Some(addresses) => Command::Discovered { pool: "app", targets: listed(addresses) },
        None => Command::Tick,
    };
    store.handle(command, ChangeOrigin::Operator, Duration::from_secs(seconds)).unwrap();
    let targets = &store.last().pools["app"].targets;
    targets
        .iter()
        .map(|target| format!("{} {}", target.address, target.status().as_str()))
        .collect()
}

#[test]
fn discovered_targets_come_and_go_beside_the_configured_ones() {
    let mut store = store_with_discovery();
    let one = ["10.0.0.1:1 unknown"];
    let both = ["10.0.0.1:1 unknown", "10.0.0.2:1 unknown"];
    assert_eq!(statuses_after(&mut store, Some(&["10.0.0.2:1", "10.0.0.1:1"]), 0), both);
    let id = store.last().pools["app"].targets[1].id;
    // A reload keeps it, with all that is known about it.
    let again = config("\"10.0.0.1:1\"", "discover = { file = \"x\" }\nalgorithm = \"first\"");
    store.handle(Command::Apply(Arc::new(again)), ChangeOrigin::Operator, Duration::ZERO).unwrap();
    assert_eq!(statuses_after(&mut store, None, 0), both);
    assert_eq!(store.last().pools["app"].targets[1].id, id);
    statuses_after(&mut store, Some(&[]), 0);
    assert_eq!(statuses_after(&mut store, None, 1), one);
    statuses_after(&mut store, Some(&["10.0.0.2:1"]), 1);
    let without = config("\"10.0.0.1:1\"", "");
    store
        .handle(Command::Apply(Arc::new(without)), ChangeOrigin::Operator, Duration::ZERO)
        .unwrap();
    assert_eq!(statuses_after(&mut store, None, 1), one, "without a feed, nobody lists it");
    assert_eq!(statuses_after(&mut store, Some(&["10.0.0.2:1"]), 1), one, "a late answer");
}

#[test]
fn a_target_that_is_no_longer_listed_finishes_its_work() {
    let mut store = store_with_discovery();
    statuses_after(&mut store, Some(&["10.0.0.2:1"]), 0);
    let live = Arc::clone(&store.last().pools["app"].targets[1].live);
    let counters = live.counters(evenkeel_types::WorkerId(0));
    let leaving = ["10.0.0.1:1 unknown", "10.0.0.2:1 draining"];
    // Even if it is idle: a worker that does not know it yet may be about to choose it.
    assert_eq!(statuses_after(&mut store, Some(&[]), 1), leaving);
    assert_eq!(store.last().pools["app"].targets[1].status().reason(), Some(Reason::Delisted));
    assert_eq!(statuses_after(&mut store, None, 1), leaving);
    counters.started.add(1);
    assert_eq!(statuses_after(&mut store, None, 2), leaving);
    let tick = store.handle(Command::Tick, ChangeOrigin::Observer, Duration::from_secs(2)).unwrap();
    assert_eq!(tick.due, Some(Duration::from_millis(2_100)));
    // A target that is listed again serves as before.
    assert_eq!(statuses_after(&mut store, Some(&["10.0.0.2:1"]), 2)[1], "10.0.0.2:1 unknown");
    assert_eq!(statuses_after(&mut store, Some(&[]), 2), leaving);
    counters.ended.add(1);
    assert_eq!(statuses_after(&mut store, None, 3), ["10.0.0.1:1 unknown"]);
    let tick = store.handle(Command::Tick, ChangeOrigin::Observer, Duration::from_secs(3)).unwrap();
    assert_eq!(tick.due, None);
}

#[test]
fn a_discovered_target_can_be_drained_here_and_is_changed_where_it_is_listed() {
    let mut store = store_with_discovery();
    statuses_after(&mut store, Some(&["10.0.0.2:1"]), 0);
    let address: TargetAddr = "10.0.0.2:1".parse().unwrap();
    let edit = |edit| Command::Edit { pool: "app", address: &address, edit };
    let weight = TargetEdit { weight: evenkeel_types::Weight::new(3), ..TargetEdit::default() };
    for command in [edit(weight), Command::Remove { pool: "app", address: &address }] {
        let rejected = store.handle(command, ChangeOrigin::Operator, Duration::ZERO).unwrap_err();
        assert_eq!(rejected, RegistryError::Discovered(address.clone()));
    }
    let drained = TargetEdit { admin_state: Some(AdminState::Draining), ..TargetEdit::default() };
    let effects = store.handle(edit(drained), ChangeOrigin::Operator, Duration::ZERO).unwrap();
    assert_eq!(effects.events.len(), 1);
    assert_eq!(statuses_after(&mut store, None, 0)[1], "10.0.0.2:1 draining");
}
