//! Faults and proxies between the program and the API server, and namespaces that disappear.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex};

use evenkeel_testkit::{ScriptedServer, Stream, command, wait_until};

use crate::BINARY;
use crate::control_plane::{Cluster, TIMEOUT, spawn, with_cluster};
use crate::ingress::ingress;
use crate::requests::{expect, local};

const API_SERVER: &str = "https://127.0.0.1:6443";

#[test]
#[ignore = "needs etcd"]
fn replicas_catch_up_after_faults_of_the_api() {
    with_cluster(|cluster| {
        cluster.kubectl("create namespace team");
        cluster.kubectl("create namespace keys");
        cluster.install("{namespaces: [default, team], ingress: {defaultCertificate: keys/tls}}");
        let _app = cluster.backend("default", "app");
        cluster.apply(&ingress("default/app", "app.test", "Prefix / app", ""));

        proxies(cluster);
        lost_responses(cluster);
        deleted_namespaces(cluster);
    });
}

/// Writes the administrator's kubeconfig with another server, and returns its path.
fn kubeconfig(cluster: &Cluster, server: &str) -> String {
    let text = std::fs::read_to_string(cluster.dir.path().join("admin.kubeconfig")).unwrap();
    let text = text.replace(r#""server""#, r#""tls-server-name":"127.0.0.1","server""#);
    cluster.dir.write("other.kubeconfig", &text.replace(API_SERVER, server)).display().to_string()
}

/// Relays a connection to a local port, except for the requests to which `respond` has a response.
fn relay(client: &mut Stream, port: u16, respond: impl Fn(&str) -> Option<String>) {
    let Ok(mut server) = TcpStream::connect(local(port)) else { return };
    let mut from = server.try_clone().unwrap();
    let mut to = client.try_clone().unwrap();
    std::thread::spawn(move || std::io::copy(&mut from, &mut to));

    let mut buffer = vec![0; 1 << 16];
    loop {
        let bytes = match client.read(&mut buffer) {
            Ok(count @ 1..) => &buffer[..count],
            // Only the client may give up.
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => continue,
            _ => break,
        };
        let _ = match respond(&String::from_utf8_lossy(bytes)) {
            Some(response) => client.write_all(response.as_bytes()),
            None => server.write_all(bytes),
        };
    }
    let _ = server.shutdown(Shutdown::Both);
}

fn proxies(cluster: &Cluster) {
    const REMOTE: &str = "https://198.18.0.1:7443";
    let _remote = crate::gateway::forward(([198, 18, 0, 1], 7443).into(), &local(6443).into());

    let tunnels = Arc::new(Mutex::new(String::new()));
    let heads = Arc::clone(&tunnels);
    let _proxy = ScriptedServer::start_on(&local(3128).into(), move |mut call| {
        relay(&mut call.stream, 6443, |request| {
            heads.lock().unwrap().push_str(request.strip_prefix("CONNECT ")?);
            Some("HTTP/1.1 200 OK\r\n\r\n".to_owned())
        });
    });
    let check = |server: &str, proxy: &str, exceptions: &str| {
        let mut command = command(BINARY);
        command.args(["check-ingress", "--cluster"]).env_clear();
        command.env("KUBECONFIG", kubeconfig(cluster, server));
        command.env("HTTPS_PROXY", proxy).env("no_proxy", exceptions).output().unwrap()
    };

    for (server, proxy, exceptions, expected) in [
        (REMOTE, "http://127.0.0.1:3128", "", Some("198.18.0.1:7443")),
        (REMOTE, "127.0.0.1:3128", "localhost, .svc", Some("198.18.0.1:7443")),
        (REMOTE, "http://anna:secret@127.0.0.1:3128/", "", Some("YW5uYTpzZWNyZXQ=")),
        (REMOTE, "http://127.0.0.1:3128", "::1,198.18.0.0/16", None),
        (API_SERVER, "http://127.0.0.1:3128", "", None),
    ] {
        let output = check(server, proxy, exceptions);
        assert!(output.status.success(), "{proxy} {exceptions}: {output:?}");

        let seen = std::mem::take(&mut *tunnels.lock().unwrap());
        assert!(expected.map_or(seen.is_empty(), |part| seen.contains(part)), "{proxy}: {seen}");
    }

    let error =
        String::from_utf8(check(REMOTE, "ftp://anna:secret@127.0.0.1:3128", "").stderr).unwrap();
    assert!(error.contains("HTTPS_PROXY") && !error.contains("secret"), "{error}");
}

fn lost_responses(cluster: &Cluster) {
    let _plain =
        spawn(&cluster.dir, "kubectl", "--kubeconfig={dir}/pod.kubeconfig proxy --port=8001");
    wait_until("kubectl proxy", TIMEOUT, || TcpStream::connect(local(8001)).is_ok());

    let failure = |code: u16| format!(r#"{{"kind":"Status","status":"Failure","code":{code}}}"#);
    let response = |status: u16, body: &str| {
        format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}\n", body.len() + 1)
    };
    // Whether it is for a watch, and the response. Each failed watch must lead to a list.
    let faults = Arc::new(Mutex::new(VecDeque::from([
        (true, response(410, &failure(410))),
        (false, String::new()),
        (true, response(200, &format!(r#"{{"type":"ERROR","object":{}}}"#, failure(504)))),
        (false, "HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n{".to_owned()),
    ])));

    let script = Arc::clone(&faults);
    let _faulty = ScriptedServer::start_on(&local(8002).into(), move |mut call| {
        relay(&mut call.stream, 8001, |request| {
            let (_, query) = request.split_once("/default/endpointslices")?;
            let mut script = script.lock().unwrap();
            let fault =
                script.pop_front_if(|(is_watch, _)| *is_watch == query.contains("watch=true"));
            fault.map(|(_, response)| response)
        });
    });

    let file = kubeconfig(cluster, "http://127.0.0.1:8002");
    let replica = cluster.replica(0).env("KUBECONFIG", &file).start();
    replica.wait_stderr("cannot watch endpointslices: no complete list", TIMEOUT).unwrap();
    wait_until("all faults", TIMEOUT, || faults.lock().unwrap().is_empty());
    expect(80, &[("app.test/", "app")]);

    let _later = cluster.backend("default", "later");
    cluster.apply(&ingress("default/later", "later.test", "Prefix / later", ""));
    expect(80, &[("later.test/", "later")]);
}

/// The test plays the namespace controller. `keys` stays in the phase `Terminating`.
fn deleted_namespaces(cluster: &Cluster) {
    for namespace in ["team", "keys"] {
        cluster.kubectl(&format!("delete namespace/{namespace} --wait=false"));
        cluster.kubectl(&format!("-n {namespace} delete roles,rolebindings --all"));
    }
    let mut team = cluster.get("namespace/team");
    team["spec"].take();
    let file = cluster.dir.write("team.json", &team.to_string());
    cluster
        .kubectl(&format!("replace --raw /api/v1/namespaces/team/finalize -f {}", file.display()));

    let replica = cluster.replica(0).start();
    expect(80, &[("app.test/", "app")]);
    replica.wait_stderr("the namespace team is deleted", TIMEOUT).unwrap();

    // Without its Role, a namespace that exists is an error.
    cluster.kubectl("create namespace team");
    replica.wait_stderr("ingresses.networking.k8s.io is forbidden", TIMEOUT).unwrap();

    let _back = cluster.backend("team", "back");
    cluster.apply(&ingress("team/back", "back.test", "Prefix / back", ""));
    cluster.upgrade("ingress.defaultCertificate=");
    expect(80, &[("back.test/", "back")]);
}
