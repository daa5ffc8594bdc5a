use super::*;

/// Plays attempts such as `0a/x?1!`: the target, the client, the URL, and `!` for an error. Returns how
/// many errors count against target 0.
fn counted(attempts: &str, policy: FaultPolicy) -> u32 {
    let hash =
        |text: &str| text.bytes().fold(7u32, |hash, byte| hash.wrapping_mul(131) + u32::from(byte));
    let record = FaultRecord::default();
    let targets = [(); 3].map(|()| TargetRecord::default());
    let mut count = 0;

    for attempt in attempts.split_whitespace() {
        let target = TargetId(attempt[..1].parse().unwrap());
        let own = &targets[target.0 as usize];
        let client = NonZeroU32::new(hash(&attempt[1..2])).unwrap();
        let url = attempt[2..].trim_end_matches('!');
        let path = hash(url.split('?').next().unwrap());
        let page = Page { path, url: NonZeroU32::new(hash(url)).unwrap() };

        if !attempt.ends_with('!') {
            own.record_good_head();
            record.record_served_client(target, client);
            record.record_served_page(target, page);
            continue;
        }

        let failure = Failure { target, class: FailureClass::Error, client: Some(client), page };
        if let Fault::Target { earlier } =
            record.record_failure(failure, own, policy, Duration::ZERO)
            && target.0 == 0
        {
            count += 1 + earlier;
        }
    }
    count
}

/// Two clients have been served two pages.
const USUAL: &str = "0a/x 1b/y";

#[test]
fn a_failure_counts_once_both_its_client_and_its_page_are_ruled_out() {
    for (attempts, expected) in [
        ("0a/x! 0a/x! 0a/x!", 0),
        ("0a/x! 0a/y! 1b/x 0a/x!", 0),
        ("0a/x! 0b/x! 1a/y 0c/x!", 0),
        ("0a/x! 0b/y!", 2),
        ("0a/x! 0a/x! 1a/x 0a/x!", 3),
        ("0a/x! 0b/x! 1c/x 0b/x!", 3),
        ("0a/x! 0a/y! 1a/z 0a/y!", 3),
        ("0a/x! 0a/y 0a/y!", 1),
        ("0a/p! 0a/y 0a/q!", 0),
        ("0a/z?1! 0b/z?2! 0c/z?3!", 0),
        ("0a/z?1! 1b/z?2 0c/z?3!", 2),
        ("1a/z?1! 0b/z?1! 1b/z?2 0c/z?1!", 0),
        ("1a/x! 0b/x! 2b/x 0c/x!", 2),
        ("1a/p! 1a/q! 0a/p! 0b/q! 0c/p! 0d/q!", 0),
    ] {
        let attempts = format!("{USUAL} {attempts}");
        assert_eq!(counted(&attempts, FaultPolicy::default()), expected, "{attempts}");
    }
}

#[test]
fn the_only_client_and_the_only_page_are_ruled_out() {
    for (attempts, expected) in [
        ("0a/x! 0a/x!", 2),
        ("1a/x 0a/x!", 1),
        ("1a/x 1a/y 0a/x! 0a/y!", 2),
        ("1a/y 0a/x! 0a/x!", 0),
    ] {
        assert_eq!(counted(attempts, FaultPolicy::default()), expected, "{attempts}");
    }
}

#[test]
fn a_long_streak_suffices_where_nothing_can_be_compared() {
    let in_turn = FaultPolicy { takes_turns: true, ..FaultPolicy::default() };
    let by_key = FaultPolicy { max_streak: Some(5), ..FaultPolicy::default() };

    for (round, rounds, policy, expected) in [
        ("0a/x! 1b/x", 19, FaultPolicy::default(), 0),
        ("0a/x! 1b/x", 20, FaultPolicy::default(), 20),
        ("0a/x! 1a/y", 20, FaultPolicy::default(), 0),
        ("0a/x! 1a/y", 20, in_turn, 20),
        ("0a/x! 1a/x!", 30, in_turn, 0),
        ("0a/x! 1b/y", 5, by_key, 5),
        ("0a/x! 1a/x!", 9, by_key, 0),
    ] {
        let attempts = format!("{USUAL} {}", format!("{round} ").repeat(rounds));
        assert_eq!(counted(&attempts, policy), expected, "{rounds} times {round}, {policy:?}");
    }
}

#[test]
fn successes_are_compared_only_for_a_while_after_a_failure() {
    let record = FaultRecord::default();
    let page = Page { path: 1, url: NonZeroU32::MIN };
    let failure = Failure { target: TargetId(0), class: FailureClass::Error, client: None, page };

    record.record_failure(
        failure,
        &TargetRecord::default(),
        FaultPolicy::default(),
        Duration::ZERO,
    );
    assert!(record.has_suspects());

    (0..256).for_each(|_| record.record_served_page(TargetId(0), page));
    assert!(!record.has_suspects());
}
