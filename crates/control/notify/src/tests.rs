//! Nodes and their messages in virtual time.

use std::ops::Range;
use std::time::Duration;

use evenkeel_admin_api::Severity::{Critical, Warning};
use evenkeel_admin_api::{Problem, Severity};
use evenkeel_config::{NotifyFormat, NotifyReceiver, Secret};
use serde_json::{Value, json};

use crate::delivery::without_secrets;
use crate::message::Message;
use crate::tracker::Event::{Begun, Better, Ended, Reminder, Worse};
use crate::tracker::{Change, Event, Peer, Tracker};

fn problem(severity: Severity, subject: &str) -> Problem {
    Problem {
        kind: if severity == Critical { "pool-unavailable" } else { "targets-down" }.into(),
        severity,
        subject: Some(subject.into()),
        sites: vec![format!("{subject}.test")],
        message: format!("{subject} is broken."),
        evidence: vec!["GET /private".into()],
        details: Vec::new(),
        fix: Some("Repair it.".into()),
        since: None,
        until: None,
    }
}

fn receiver(format: NotifyFormat) -> NotifyReceiver {
    NotifyReceiver {
        name: String::new(),
        sites: Vec::new(),
        url: None,
        url_from: None,
        token: Some(Secret("sesame".into())),
        token_from: None,
        command: Vec::new(),
        format,
        template: None,
        to: None,
        warnings: true,
    }
}

/// The bodies that the guide's recipe under this heading gives.
fn recipe(heading: &str, changes: &[Change]) -> Vec<Value> {
    let guide = include_str!("../../../../docs/operations/notifications.md");
    let (_, section) = guide.split_once(&format!("### {heading}\n")).unwrap();
    let template = section.split("'''").nth(1).unwrap().parse().ok();

    let receiver = NotifyReceiver { template, ..receiver(NotifyFormat::Json) };
    let parts = Message::split(&receiver, changes).into_iter();
    parts.map(|part| Message::new(&receiver, "a", part).body.parse().unwrap()).collect()
}

fn begun(problem: Problem) -> Change {
    Change { key: "service app".into(), event: Begun, problem, last_open: 0 }
}

/// Returns the second and the event of each delivered message.
fn simulate(
    nodes: usize,
    seconds: u64,
    severity: fn(usize, u64) -> Option<Severity>,
    can_send: fn(usize, u64) -> bool,
) -> Vec<(u64, Event)> {
    let mut trackers: Vec<_> = (0..nodes).map(|_| Tracker::default()).collect();
    let mut sent = Vec::new();

    for now in 0..seconds {
        let summaries: Vec<_> = trackers.iter().map(|tracker| tracker.summary(now)).collect();
        for (node, tracker) in trackers.iter_mut().enumerate() {
            let others = (0..nodes).filter(|other| *other != node);
            let peers: Vec<_> = others
                .map(|other| Peer { is_before: other < node, summary: &summaries[other] })
                .collect();
            tracker.observe(
                severity(node, now).map(|it| problem(it, "app")).into_iter().collect(),
                now,
            );

            let changes = tracker.poll(&peers, now);
            let Some(first) = changes.first() else { continue };
            if can_send(node, now) {
                sent.push((now, first.event));
                tracker.handle_delivery(&changes, now);
            } else {
                tracker.handle_failure(0, now);
            }
        }
    }
    sent
}

/// Returns the second, the event and the kind of each change that one tracker sends.
fn run(
    tracker: &mut Tracker,
    seconds: Range<u64>,
    problems: impl Fn(u64) -> Vec<Problem>,
) -> Vec<(u64, Event, String)> {
    let mut sent = Vec::new();
    for now in seconds {
        tracker.observe(problems(now), now);
        let changes = tracker.poll(&[], now);
        if !changes.is_empty() {
            tracker.handle_delivery(&changes, now);
        }
        sent.extend(changes.into_iter().map(|change| (now, change.event, change.problem.kind)));
    }
    sent
}

fn events(sent: &[(u64, Event)]) -> Vec<Event> {
    sent.iter().map(|(_, event)| *event).collect()
}

#[test]
fn each_change_is_sent_once_by_any_number_of_nodes() {
    for nodes in [1, 2, 5] {
        let severity = |node, now| match now + node as u64 {
            100..200 | 300..400 => Some(Critical),
            10..400 => Some(Warning),
            _ => None,
        };
        let sent = simulate(nodes, 600, severity, |_, _| true);
        assert_eq!(events(&sent), [Begun, Worse, Better, Worse, Ended], "{nodes}: {sent:?}");
    }
}

#[test]
fn a_problem_beside_another_one_of_its_pool_is_sent_and_does_not_end_during_an_outage() {
    let slow = Problem {
        kind: "requests-slow".into(),
        message: "Slow.".into(),
        ..problem(Warning, "app")
    };
    let sent = run(&mut Tracker::default(), 0..500, |now| match now {
        0..100 => vec![problem(Warning, "app")],
        100..200 => vec![slow.clone(), problem(Warning, "app")],
        200..400 => vec![problem(Critical, "app")],
        _ => Vec::new(),
    });

    let expected = [
        (3, Begun, "targets-down"),
        (103, Begun, "requests-slow"),
        (203, Worse, "pool-unavailable"),
        (432, Ended, "pool-unavailable"),
        (432, Ended, "requests-slow"),
    ];
    assert_eq!(sent, expected.map(|(second, event, kind)| (second, event, kind.to_owned())));
}

#[test]
fn the_end_waits_for_the_last_node() {
    let severity = |node, now| (now < [50, 300][node]).then_some(Critical);
    assert_eq!(simulate(2, 600, severity, |_, _| true), [(3, Begun), (330, Ended)]);
}

#[test]
fn another_node_steps_in_for_one_that_cannot_send() {
    assert_eq!(simulate(3, 100, |_, _| Some(Critical), |node, _| node > 0), [(4, Begun)]);
}

#[test]
fn a_problem_during_an_outage_of_the_receiver_is_sent_later() {
    let sent = simulate(1, 2_000, |_, now| (now < 20).then_some(Critical), |_, now| now > 1_000);
    assert_eq!(events(&sent), [Begun, Ended]);
}

#[test]
fn a_day_of_flapping_sends_few_messages_and_a_moment_sends_none() {
    assert_eq!(
        simulate(1, 86_400, |_, now| (now % 200 < 20).then_some(Critical), |_, _| true).len(),
        7
    );
    assert_eq!(simulate(1, 100, |_, now| (now < 2).then_some(Critical), |_, _| true), []);
}

#[test]
fn many_problems_make_one_short_message_without_requests() {
    let mut tracker = Tracker::default();
    for now in 0..4 {
        tracker.observe((0..2_000).map(|pool| problem(Critical, &pool.to_string())).collect(), now);
    }
    let changes = tracker.poll(&[], 3);

    let body = Message::new(&receiver(NotifyFormat::Slack), "a", &changes).body;
    assert!(body.len() < 2_000 && body.contains(" more."), "{body}");
    assert!(!Message::new(&receiver(NotifyFormat::Json), "a", &changes).body.contains("private"));
}

#[test]
fn a_message_has_the_cause_and_the_time() {
    let problem = Problem {
        details: vec!["Target 10.0.0.1:80: refused.".into()],
        since: Some("2027-01-03T15:10:12.366Z".into()),
        ..problem(Critical, "app")
    };
    assert_eq!(
        Message::new(&receiver(NotifyFormat::Text), "a", &[begun(problem)]).body,
        "critical: app is broken.\nCause: Target 10.0.0.1:80: refused.\n\
         Time: since 2027-01-03 15:10:12 UTC\nFix: Repair it.\n"
    );
}

#[test]
fn a_text_can_mention_nobody_and_begin_no_line() {
    let changes = [begun(problem(Critical, "<!here> @all [a](b)\n.\n~!id"))];

    let slack = Message::new(&receiver(NotifyFormat::Slack), "a", &changes).body;
    assert!(["<", "@all", "]("].iter().all(|part| !slack.contains(part)), "{slack}");

    let mail = Message::new(&receiver(NotifyFormat::Mail), "a\nBcc: b", &changes).body;
    assert!(["\n.", "\n~", "\nBcc"].iter().all(|part| !mail.contains(part)), "{mail}");
}

/// <https://github.com/prometheus/alertmanager/issues/3310>
#[test]
fn escapes_do_not_make_a_message_too_long_for_discord() {
    let change = begun(problem(Critical, "<html><body><h1>502</h1>"));
    let body = Message::new(&receiver(NotifyFormat::Slack), "a", &vec![change; 100]).body;
    assert!(body.len() < 2_000, "{body}");
}

/// <https://github.com/prometheus/alertmanager/issues/2111>
#[test]
fn a_message_is_repeated_after_the_pause_that_the_receiver_asks_for() {
    let mut tracker = Tracker::default();
    tracker.handle_failure(90, 0);
    for now in 0..=90 {
        tracker.observe(vec![problem(Critical, "app")], now);
        assert_eq!(tracker.poll(&[], now).len(), usize::from(now == 90));
    }
}

/// <https://github.com/louislam/uptime-kuma/issues/5742>
#[test]
fn a_recovery_in_two_steps_is_sent_to_a_receiver_without_warnings() {
    let mut tracker = Tracker::default();
    tracker.settings.omits_warnings = true;
    let mut sent = Vec::new();
    for now in 0..400 {
        let mut problems = vec![problem(if now < 100 { Critical } else { Warning }, "app")];
        problems.retain(|_| now < 200);
        tracker.observe(problems, now);

        for change in tracker.poll(&[], now) {
            sent.push(change.event);
            tracker.handle_delivery(&[change], now);
        }
    }
    assert_eq!(sent, [Begun, Better, Ended]);
}

#[test]
fn the_error_text_of_a_receiver_has_no_secret() {
    let text = "Cannot POST /message: token AzyoeNS.D4iJLVa or sesame is wrong, message is missing";
    let token = Secret("sesame".into());
    assert_eq!(
        without_secrets(text, "/message?token=AzyoeNS.D4iJLVa", Some(&token)),
        "Cannot POST …: token … or … is wrong, message is missing"
    );
    assert_eq!(
        without_secrets("no bot12%3AAAHsecretsecret", "/bot12:AAHsecretsecret/send", None),
        "no bot12%3A…"
    );
}

#[test]
fn a_site_has_its_own_delay_and_a_lasting_problem_is_repeated() {
    let mut tracker = Tracker::default();
    tracker.settings.delays = vec![("nas.test".into(), Duration::from_secs(60))];
    tracker.settings.remind = Some(Duration::from_secs(200));

    let sent = run(&mut tracker, 0..700, |now| match now {
        0..10 => vec![problem(Critical, "nas"), problem(Warning, "app")],
        10..55 | 100..500 => vec![problem(Critical, "nas")],
        _ => Vec::new(),
    });
    let sent: Vec<_> = sent.into_iter().map(|(second, event, _)| (second, event)).collect();
    assert_eq!(sent, [(3, Begun), (42, Ended), (160, Begun), (360, Reminder), (532, Ended)]);
}

#[test]
fn a_record_returns_to_its_own_receiver_and_keeps_its_end() {
    let mut old = Tracker::default();
    run(&mut old, 0..10, |_| vec![problem(Critical, "app"), problem(Warning, "app")]);

    for (name, expected) in [("pager", vec![Ended; 2]), ("", Vec::new())] {
        let mut new = Tracker::default();
        old.export("pager").iter().for_each(|record| new.inherit(record, name, 0));
        let sent = run(&mut new, 0..100, |_| Vec::new());
        assert_eq!(sent.iter().map(|(_, event, _)| *event).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn the_recipes_of_the_guide_give_the_fields_that_their_services_require() {
    let start = begun(problem(Critical, "\"a\\"));
    let text = "critical: \"a\\ is broken.\nFix: Repair it.\n";
    let title = "Evenkeel on a: critical";
    let only = |heading| recipe(heading, std::slice::from_ref(&start)).remove(0);

    assert_eq!(only("Gotify"), json!({ "title": title, "message": text, "priority": 8 }));
    assert_eq!(
        only("Telegram"),
        json!({ "chat_id": "123456789", "text": format!("{title}\n{text}") })
    );
    assert_eq!(only("Microsoft Teams")["attachments"][0]["content"]["body"][1]["text"], text);

    let other = Change { key: "other".into(), ..start.clone() };
    let end = Change { event: Ended, ..start.clone() };
    let [start, other, end] = &recipe("PagerDuty", &[start, other, end])[..] else { panic!() };
    assert_eq!([&start["event_action"], &end["event_action"]], ["trigger", "resolve"]);
    assert!(start["dedup_key"] == end["dedup_key"] && start["dedup_key"] != other["dedup_key"]);
    assert_eq!([&start["routing_key"], &start["payload"]["severity"]], ["sesame", "critical"]);
}

#[test]
fn a_mail_is_addressed_to_its_recipient_and_not_to_its_sender() {
    for (command, to, expected) in [
        ("msmtp ops@a.test", None, "To: ops@a.test\n"),
        ("msmtp -t", Some("all@a.test"), "To: all@a.test\n"),
        ("msmtp ops -f lb@a.test", None, "Subject: "),
    ] {
        let command = command.split(' ').map(str::to_owned).collect();
        let receiver =
            NotifyReceiver { command, to: to.map(str::to_owned), ..receiver(NotifyFormat::Mail) };
        assert!(Message::new(&receiver, "a", &[]).body.starts_with(expected), "{expected}");
    }
}

#[test]
fn a_mute_passes_ends_and_leaves_only_lasting_problems_for_later() {
    let mut tracker = Tracker::default();
    let problems = |now| {
        let times = [("old", 0..20), ("short", 20..60), ("long", 20..500)];
        let present = times.into_iter().filter(|(_, seconds)| seconds.contains(&now));
        present.map(|(pool, _)| problem(Critical, pool)).collect()
    };

    let mut sent = run(&mut tracker, 0..10, problems);
    tracker.settings.muted = ["old.test", "short", "long.test"].map(str::to_owned).into();
    sent.extend(run(&mut tracker, 10..200, problems));
    tracker.settings.muted.clear();
    sent.extend(run(&mut tracker, 200..300, problems));

    let sent: Vec<_> = sent.into_iter().map(|(second, event, _)| (second, event)).collect();
    assert_eq!(sent, [(3, Begun), (52, Ended), (200, Begun)]);
}

#[test]
fn the_end_of_an_outage_that_a_maintenance_hides_says_so() {
    let outage = problem(Critical, "app");

    let may_remain = "app is broken. The fault may remain: Pool app is in maintenance.";
    for (kind, subject, expected) in [
        ("pool-unavailable", "app", may_remain),
        ("targets-down", "app", may_remain),
        ("pool-unavailable", "other", "app is broken."),
    ] {
        let message = format!("Pool {subject} is in maintenance.");
        let order =
            Problem { kind: kind.to_owned(), message, ..problem(Severity::Notice, subject) };
        let mut tracker = Tracker::default();
        let mut sent = Vec::new();

        for now in 0..100 {
            tracker.observe(vec![if now < 20 { outage.clone() } else { order.clone() }], now);
            let changes = tracker.poll(&[], now);
            if !changes.is_empty() {
                tracker.handle_delivery(&changes, now);
            }
            sent.extend(changes.into_iter().map(|change| (change.event, change.problem.message)));
        }
        assert_eq!(sent, [(Begun, outage.message.clone()), (Ended, expected.to_owned())]);
    }
}

#[test]
fn a_throttled_batch_continues_at_the_pace_of_its_receiver() {
    const SITES: usize = 300;
    const ACCEPTED: usize = 20;
    let mut tracker = Tracker::default();
    let mut begun = Vec::new();

    // Half of the sites fail a second later, and so too briefly for a message of their own.
    for now in 0..(SITES / ACCEPTED * 5) as u64 {
        let failing = match now {
            0 => SITES / 2,
            1..=3 => SITES,
            _ => 0,
        };
        let problems = (0..failing).map(|site| problem(Critical, &site.to_string()));
        tracker.observe(problems.collect(), now);
        accept_some(&mut tracker, ACCEPTED, now, &mut begun);
    }
    assert_eq!(begun.len(), SITES);
}

/// Delivers up to `limit` of the changes that are due, and notes the keys of the problems that begin.
fn accept_some(tracker: &mut Tracker, limit: usize, now: u64, begun: &mut Vec<String>) {
    let changes = tracker.poll(&[], now);
    let (accepted, rest) = changes.split_at(changes.len().min(limit));
    begun.extend(accepted.iter().filter(|it| it.event == Begun).map(|it| it.key.clone()));

    if !rest.is_empty() {
        tracker.handle_partial_delivery(accepted, now);
        tracker.handle_failure(0, now);
    } else if !accepted.is_empty() {
        tracker.handle_delivery(accepted, now);
    }
}
