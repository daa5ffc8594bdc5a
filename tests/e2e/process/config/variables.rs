//! Environment variables in the file of a running process.

use evenkeel_testkit::{Client, Config, Origin};

use crate::pair::helpers::upgrade;
use crate::process::helpers::run_cli_on;
use crate::support::launch;

#[test]
fn variables_survive_saves_reloads_and_upgrades() {
    let origin = Origin::start("a");
    let address = origin.to_string();
    let config = Config::http()
        .top_level("expand_env = true")
        .target("${TARGET}")
        .pool("health = '${ON}'")
        .route(
            "path = ['/${NAME}', '/b']",
            "name = 'r'\nrespond = { status = 200, body = '${BODY}' }\n\
             timeouts.body = '${WAIT:-60s}'\nheaders.response.set.X-Name = '${NAME}'",
        );
    let proxy = launch(config)
        .env("TARGET", &address)
        .env("ON", "true")
        .env("NAME", "a")
        .env("BODY", "\"${ON}\"\n")
        .start();
    let run =
        |line: &str| run_cli_on(&proxy, &line.split(' ').collect::<Vec<_>>()).expect_success();
    run("route set web r respond.status=201 when.path=['/c','/a'] headers.response.set.x=1 --save");
    run("route add web s when.path=/s respond.status=200 respond.body=${ON} --save");
    run(&format!("target set app {address} --weight 2 --save"));
    let file = std::fs::read_to_string(proxy.config_path()).unwrap();
    for kept in ["${TARGET}", "/${NAME}", "X-Name = '${NAME}'", "${BODY}", "${WAIT:-60s}", "$${ON}"]
    {
        assert!(file.contains(kept), "{kept}: {file}");
    }
    assert_eq!(run("reload"), "nothing changed\n");
    let printed = proxy.admin.config();
    assert!(printed.contains(&address), "{printed}");
    let _new = upgrade(&proxy);
    proxy.wait_exit(crate::pair::helpers::LONG_TIMEOUT);
    assert_eq!(proxy.admin.config(), printed);
    run("rollback");
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").origin(), "a");
    assert_eq!(client.get("/a").text(), "\"${ON}\"\n");
}
