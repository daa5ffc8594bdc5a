//! Records of ejections, circuit breakers and slow start, one for each member of a pool.

use std::time::Duration;

use evenkeel_health::{Penalty, ServerReport};
use evenkeel_types::Reason;

use crate::store::{MemberState, MemberStates};

/// Followed by the pool, the address, whether it has joined a serving pool, the milliseconds of its
/// slow start, its ejection, its breaker, and the server's report if there is one.
const MEMBER: &str = "member\n";
/// Stands for a missing value.
const NONE: &str = "-";

pub(super) fn export(pools: &MemberStates) -> Vec<String> {
    let mut records = Vec::new();
    for (pool, members) in pools {
        for (address, MemberState { joined, slow_start, penalties, report }) in members {
            let slow_start = slow_start.map_or(NONE.into(), |time| time.as_millis().to_string());
            let [ejection, breaker] = penalties.map(penalty_text);
            let mut record =
                format!("{MEMBER}{pool}\n{address}\n{joined}\n{slow_start}\n{ejection}\n{breaker}");
            if *report != ServerReport::default() {
                record = format!("{record}\n{report}");
            }
            records.push(record);
        }
    }
    records
}

pub(super) fn parse(records: &[&str]) -> MemberStates {
    let mut pools = MemberStates::new();
    for record in records.iter().filter_map(|record| record.strip_prefix(MEMBER)) {
        let fields: Vec<&str> = record.split('\n').collect();
        let [pool, address, joined, slow_start, ejection, breaker, ref rest @ ..] = fields[..]
        else {
            continue;
        };
        let mut report = ServerReport::default();
        report.update(rest.first().unwrap_or(&""));

        let state = MemberState {
            report,
            joined: joined == "true",
            slow_start: slow_start.parse().ok().map(Duration::from_millis),
            penalties: [ejection, breaker].map(|text| parse_penalty(text).unwrap_or_default()),
        };
        pools.entry(pool.to_owned()).or_default().insert(address.to_owned(), state);
    }
    pools
}

fn penalty_text(Penalty { reason, remaining, repetitions }: Penalty) -> String {
    format!("{} {} {repetitions}", reason.map_or(NONE, Reason::as_str), remaining.as_millis())
}

fn parse_penalty(text: &str) -> Option<Penalty> {
    let mut words = text.split(' ');
    Some(Penalty {
        reason: words.next()?.parse().ok(),
        remaining: Duration::from_millis(words.next()?.parse().ok()?),
        repetitions: words.next()?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_a_member_is_frozen() {
        let record = "member\napp\n10.0.0.1:80\ntrue\n1500\n- 0 2\nconnect-errors 7000 1";
        let pools = parse(&["member\napp\ncut", record]);
        assert_eq!(pools["app"]["10.0.0.1:80"].penalties[1].reason, Some(Reason::ConnectErrors));
        assert_eq!(export(&pools), [record]);
    }
}
