//! Examples that talk to registries, name servers and other services. Small servers with their wire
//! formats stand in.

use std::fs;
use std::io::{self, Write};

use evenkeel_admin_api::TargetState::{Down, Up};
use evenkeel_testkit::dns::{NameServer, a, srv};
use evenkeel_testkit::{
    Addr, Origin, ScriptedServer, ServerConnection, TempDir, WAIT_TIMEOUT, need, wait_until,
};
use serde_json::json;

use super::{ANY, Example, FIRST};

impl Example {
    #[track_caller]
    fn wait_served(&self, path: &str, by: &str) {
        wait_until(&format!("{by} to serve {path}"), 3 * WAIT_TIMEOUT, || {
            self.request(path, ANY).iter().all(|response| response.header("x-origin") == Some(by))
        });
    }
}

fn port(origin: &Origin) -> u16 {
    origin.to_string().rsplit_once(':').unwrap().1.parse().unwrap()
}

#[test]
#[ignore = "needs curl"]
fn srv_records_name_the_targets_and_their_priorities() {
    need!("curl");
    let [mut main, spare] = ["main", "spare"].map(Origin::start);
    let [first, second] =
        [&main, &spare].map(|origin| format!("{}.internal:{}", origin.name(), port(origin)));
    let names = NameServer::new(move |query| match query.name.as_str() {
        "_http._tcp.app.internal" => {
            vec![query.response(&[srv(60, 1, 1, &second), srv(60, 0, 1, &first)])]
        }
        _ => vec![query.response(&[a(60, "127.0.0.1")])],
    });
    let resolver = format!("'{{dir}}'\nresolver.nameservers = ['{}']", names.addr);
    let example = Example::start("discovery", &[("\"/var/lib/evenkeel\"", &resolver)]);
    example.wait_served("/", "main");
    main.stop();
    example.wait_served("/", "spare");
}

/// Lists one target each as a plain server, as Consul and as Docker.
fn registry(call: ServerConnection, [app, api, shop]: [u16; 3]) {
    let mut wire = call.into_reader();
    let Ok(head) = wire.head() else { return };
    let list = match head.word(1).split('?').next().unwrap() {
        "/app.json" => json!({"targets": [format!("127.0.0.1:{app}")]}),
        "/v1/health/service/api" => json!([{
            "Node": {"Address": "127.0.0.1"},
            "Service": {"ID": "api", "Address": "", "Port": api, "Weights": {"Passing": 1, "Warning": 1}},
        }]),
        "/containers/json" => json!([{
            "Names": ["/shop"], "State": "running", "Status": "Up 1 second", "Labels": {"evenkeel.pool": "shop"},
            "Ports": [{"PrivatePort": shop, "Type": "tcp"}],
            "NetworkSettings": {"Networks": {"bridge": {"IPAddress": "127.0.0.1"}}},
        }]),
        "/events" => {
            let _ = write!(wire.stream(), "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n");
            let _ = wire.read_some();
            return;
        }
        other => panic!("{other}"),
    };
    let length = list.to_string().len();
    let response =
        format!("HTTP/1.1 200 OK\r\nx-consul-index: 1\r\ncontent-length: {length}\r\n\r\n{list}");
    let _ = wire.stream().write_all(response.as_bytes());
}

#[test]
#[ignore = "needs curl"]
fn discovered_targets_survive_a_registry_outage_and_a_restart() {
    need!("curl");
    let pools = ["app", "api", "shop"];
    let dir = TempDir::new();
    let origins = pools.map(Origin::start);
    let ports = origins.each_ref().map(port);
    let outage = dir.path().join("outage");
    // They keep their addresses during the outage, so that no other test gets them.
    let serve = move |call| {
        if !outage.exists() {
            registry(call, ports);
        }
    };
    let _docker = ScriptedServer::start_on(
        &Addr::from(dir.path().join("docker.sock").as_path()),
        serve.clone(),
    );
    let server = ScriptedServer::start(serve);
    let address = &*server.to_string();
    let folder = dir.path().to_str().unwrap();
    let replaced = [
        ("127.0.0.1:8500", address),
        ("registry.internal", address),
        ("/var/run", folder),
        ("/var/lib", folder),
    ];
    for listed in [3.0, 0.0] {
        let example = Example::start("registries", &replaced);
        for pool in ["app", "api"] {
            example.wait_served(&format!("/{pool}"), pool);
            let stored = dir.path().join(format!("evenkeel/{pool}.targets.json"));
            wait_until("the list to be stored", 3 * WAIT_TIMEOUT, || stored.exists());
        }
        // Docker's list is not stored, since another container may get an address.
        if listed > 0.0 {
            example.wait_served("/shop", "shop");
        } else {
            assert!(example.proxy.admin.targets("shop").is_empty());
        }
        let up = |pool| {
            example.proxy.admin.metric("evenkeel_pool_discovery_up", &[&format!("pool=\"{pool}\"")])
        };
        wait_until("metrics to tell it", 3 * WAIT_TIMEOUT, || {
            pools.map(up).iter().sum::<f64>() == listed
        });
        dir.write("outage", "");
    }
}

/// A server that sends this to every client, and reads until the client closes.
fn server_sending(script: &'static [u8]) -> ScriptedServer {
    ScriptedServer::start(move |mut call| {
        let _ = call.stream.write_all(script);
        let _ = io::copy(&mut call.stream, &mut io::sink());
    })
}

#[test]
fn a_redis_that_loads_its_data_is_down() {
    let loading = server_sending(b"-LOADING Redis is loading the dataset\r\n");
    let ready = server_sending(b"+PONG\r\n");
    let targets = format!("'{loading}', '{ready}'");
    let replaced = [
        ("127.0.0.1:6379", ":6379"),
        ("\"10.0.0.1:6379\", \"10.0.0.2:6379\"", targets.as_str()),
        ("500ms", "1s"),
    ];
    let example = Example::start("redis", &replaced);
    wait_until("both verdicts", 3 * WAIT_TIMEOUT, || {
        example.proxy.admin.targets("redis").iter().map(|target| target.state).eq([Down, Up])
    });
}

#[test]
#[ignore = "needs curl"]
fn greeting_and_exec_checks_determine_health() {
    need!("curl");
    let scripts: [(&str, &'static [u8]); 4] = [
        // A greeting, and "access denied".
        ("10.0.1.1:3306", b"\x07\0\0\0\x0a8.4.3\0\x03\0\0\x02\xff\x15\x04"),
        ("10.0.1.2:3306", b"\x17\0\0\0\xff\x10\x04Too many connections"),
        ("10.0.2.1:25", b"220 mail.test ESMTP\r\n221 Bye\r\n"),
        ("10.0.2.2:25", b"421 Too busy\r\n"),
    ];
    let servers = scripts.map(|(address, script)| {
        let server = server_sending(script);
        (format!("\"{address}\""), format!("'{server}'"), server)
    });
    let mut replaced = vec![("\"5s\"", "'1s', fall = 1, rise = 1"), ("/run/maintenance", "{dir}")];
    replaced.extend(servers.iter().map(|(old, new, _)| (old.as_str(), new.as_str())));
    let example = Example::start("service-checks", &replaced);
    fs::write(example.proxy.dir().join(example.origins["10.0.0.2:8080"].to_string()), "").unwrap();
    for pool in ["db", "mail", "app"] {
        wait_until(pool, 3 * WAIT_TIMEOUT, || {
            example.proxy.admin.targets(pool).iter().map(|target| target.state).eq([Up, Down])
        });
    }
    example.wait_served("/", FIRST);
}
