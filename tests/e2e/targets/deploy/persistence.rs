//! How long the result of a deployment lasts.

use std::fs;

use super::*;

fn stored_in(state: &TempDir, target: &Origin) -> Config {
    Config::http().target(target).top_level(format!("state_dir = {:?}", state.path()))
}

#[test]
fn it_survives_reloads_and_restarts_until_the_configured_targets_change() {
    let state = TempDir::new();
    let [a, b, c] = ["a", "b", "c"].map(Origin::start);
    let proxy = start(stored_in(&state, &a));
    let file = fs::read(proxy.config_path()).unwrap();

    // The reload that undoes an unsaved change is no change of the file.
    proxy.admin.add_target("app", &c);
    run(&proxy, format!("deploy app {b}"));
    assert_eq!(run(&proxy, "plan"), "nothing would change\n");
    run(&proxy, format!("target add app {c} --priority 1 --save"));
    run(&proxy, "reload");
    assert_eq!(serving(&proxy), "b");
    assert_eq!(fs::read(proxy.config_path()).unwrap(), file);
    drop(proxy);

    let proxy = start(stored_in(&state, &a).pool(HEALTH));
    assert_eq!((serving(&proxy), proxy.admin.target("app", &c).priority), ("b".to_owned(), 1));

    let plan = proxy.reload(stored_in(&state, &c));
    assert_eq!(plan.warnings, ["pool app: the changed `targets` replace the deployed ones"]);
    assert_eq!(serving(&proxy), "c");
    run(&proxy, "rollback");
    wait_state(&proxy, &b, TargetState::Up);
    assert_eq!(serving(&proxy), "b");
    drop(proxy);

    let proxy = start(stored_in(&state, &c));
    proxy.admin.wait_event("its end", |event| event.reason == "deployment-ended");
    drop(proxy);
    assert_eq!(serving(&start(stored_in(&state, &a))), "a");
}

#[test]
fn both_processes_of_an_upgrade_follow_deployments() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let proxy = start(config(&a));
    run(&proxy, format!("deploy app {b}"));

    // A connection with half a request stays in the old process.
    let mut clients = [(); 2].map(|()| Client::connect(proxy.web()));
    for client in &mut clients {
        client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\nGET / HTTP/1.1\r\n");
        client.response("GET");
    }
    let mut finish = |index: usize| {
        clients[index].send("host: a\r\n\r\n");
        clients[index].response("GET").origin().to_owned()
    };

    fs::remove_dir_all(proxy.dir().join("state")).unwrap();
    let _new = upgrade(&proxy);
    run(&proxy, "route add web more when.path=/more pool=app");
    assert_eq!([finish(0), serving(&proxy)], ["b", "b"]);

    run(&proxy, format!("deploy app {a}"));
    assert_eq!([finish(1), serving(&proxy)], ["a", "a"]);
}

#[test]
fn balancers_that_share_the_default_folder_keep_their_own_deployments() {
    let home = TempDir::new();
    let [a, b] = ["a", "b"].map(Origin::start);
    let start = || {
        launch(Config::http().target(&a))
            .env("XDG_STATE_HOME", home.path().to_str().unwrap())
            .start()
    };

    run(&start(), format!("deploy app {b}"));
    assert_eq!(fs::read_dir(home.path().join("evenkeel/deployments")).unwrap().count(), 1);
    assert_eq!(serving(&start()), "a");
}

#[test]
fn a_file_that_cannot_be_written_or_read_is_an_error() {
    let state = TempDir::new();
    let [a, b] = ["a", "b"].map(Origin::start);
    let folder = state.write("deployments", "not a folder");
    let proxy = start(stored_in(&state, &a));
    assert_fails(&proxy, format!("deploy app {b}"), &["set `state_dir` to a writable folder"]);
    assert_eq!(serving(&proxy), "a");

    fs::remove_file(&folder).unwrap();
    fs::create_dir(&folder).unwrap();
    state.write("deployments/pools.json", r#"{"version": 2}"#);
    let Err(error) = launch(stored_in(&state, &a)).try_start() else { panic!("it has started") };
    assert!(error.stderr.contains("its version is 2, not 1; remove the file"), "{error}");
}
