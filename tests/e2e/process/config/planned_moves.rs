//! What a plan says about requests agrees with `explain` and with clients, before and after.

use evenkeel_admin_api::{Explanation, Plan};
use evenkeel_test_size::test_size;
use evenkeel_testkit::{Client, Config, Evenkeel};
use evenkeel_types::SplitMix64;

use crate::support::start;

/// An empty text stands for no condition.
const HOSTS: [&str; 4] = ["a.test", "b.test", "*.test", ""];
const PATHS: [&str; 4] = ["/a/b/**", "/a/**", "/c/**", ""];

/// The statuses of the routes for each host and path. Hosts with one status share a route, as aliases do.
fn config(statuses: &[[Option<u64>; 4]; 4]) -> Config {
    let mut config = Config::http().without_default_pool().target("127.0.0.1:9");
    config = config.route("host = 'unused.example'", "pool = 'app'");
    for (path, of_hosts) in PATHS.iter().zip(statuses) {
        let path = if path.is_empty() { String::new() } else { format!("when.path = '{path}'") };
        let route = |hosts: &str, status| {
            format!("[[listener.web.route]]\n{hosts}\n{path}\nrespond.status = {status}")
        };
        for status in 200..203 {
            let hosts: Vec<_> =
                (0..3).filter(|at| of_hosts[*at] == Some(status)).map(|at| HOSTS[at]).collect();
            if !hosts.is_empty() {
                config = config.append(route(&format!("when.host = {hosts:?}"), status));
            }
        }
        if let Some(status) = of_hosts[3] {
            config = config.append(route("", status));
        }
    }
    config
}

fn requests() -> impl Iterator<Item = (&'static str, &'static str)> {
    ["a.test", "b.test", "x.test", "other"]
        .into_iter()
        .flat_map(|host| ["/a/b/x", "/a/x", "/c/x", "/x"].map(|path| (host, path)))
}

/// What each request gets, in the words of a plan.
fn actions(proxy: &Evenkeel) -> Vec<String> {
    let mut actions = Vec::new();
    for (host, path) in requests() {
        let mut client = Client::connect(proxy.web());
        client.send(format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n"));
        let status = client.response("GET").status;

        let question = format!(r#"{{"request": "GET http://{host}{path}"}}"#);
        let explained: Explanation =
            serde_json::from_slice(&proxy.admin.change("POST", "/api/v1/explain", &question).body)
                .unwrap();
        assert_eq!(explained.status, Some(status));
        actions.push(if status == 404 {
            "a rejection".to_owned()
        } else {
            format!("respond {status}")
        });
    }
    actions
}

fn is_about(claim: &str, (host, path): (&str, &str)) -> bool {
    let value = |key: &str| Some(claim.split_once(key)?.1.split('"').nth(1)?.trim_matches('*'));
    value("host =").is_none_or(|end| host.ends_with(end))
        && value("path =").is_none_or(|start| path.starts_with(start))
}

fn plan(proxy: &Evenkeel, config: Config) -> Plan {
    proxy.write_config(config);
    let response = proxy.admin.change("POST", "/api/v1/reload?dry_run=1", "");
    serde_json::from_slice(&response.body).unwrap()
}

#[test]
fn a_plan_names_all_requests_that_move_and_no_others() {
    let mut random = SplitMix64::new(1);
    let mut statuses = [[None; 4]; 4];
    let proxy = start(config(&statuses));
    let mut before = actions(&proxy);

    for round in 0..test_size(25, 100) {
        for _ in 0..=random.below(4) {
            statuses[random.below(4) as usize][random.below(4) as usize] =
                Some(200 + random.below(9)).filter(|status| *status < 203);
        }
        let plan = plan(&proxy, config(&statuses));
        proxy.admin.reload();
        let after = actions(&proxy);

        let mut unexplained: Vec<_> =
            (0..after.len()).filter(|at| before[*at] != after[*at]).collect();
        for claim in plan.effects.iter().map(|effect| &effect.text) {
            let (from, to) =
                claim.split_once(" moves from ").unwrap().1.split_once(" to ").unwrap();
            let concerned = requests().enumerate().filter(|(_, request)| is_about(claim, *request));
            let (moved, others): (Vec<_>, Vec<_>) = concerned
                .map(|(at, _)| at)
                .partition(|at| from.contains(&before[*at]) && to.contains(&after[*at]));

            assert!(!moved.is_empty(), "round {round}: {claim}");
            assert!(
                others.is_empty() || claim.contains("a part of") || claim.contains("unless"),
                "round {round}: {claim}"
            );
            unexplained.retain(|at| !moved.contains(at));
        }
        assert!(unexplained.is_empty(), "round {round}: {unexplained:?} {plan:?}");
        before = after;
    }
}

#[test]
fn a_route_without_conditions_replaces_the_default_pool() {
    let with_default = || Config::http().target("127.0.0.1:9");
    let with_route = |lines: &str| {
        with_default().without_default_pool().append(format!("[[listener.web.route]]\n{lines}"))
    };
    let proxy = start(with_default());
    let effects = |config| -> Vec<_> {
        plan(&proxy, config).effects.into_iter().map(|effect| effect.text).collect()
    };

    assert_eq!(
        effects(with_route("respond.status = 200")),
        ["listener web: everything moves from pool app to respond 200"]
    );
    assert_eq!(
        effects(with_route("when.path = '/a'\npool = 'app'")),
        ["listener web: what matches no route moves from pool app to a rejection"]
    );
    assert_eq!(effects(with_route("pool = 'app'")), [""; 0]);
    assert_eq!(effects(with_route("when.path = '/**'\npool = 'app'")), [""; 0]);

    proxy.admin.reload();
    assert_eq!(effects(with_default()), [""; 0]);
}
