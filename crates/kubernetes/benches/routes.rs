//! Compares Evenkeel with Traefik on a real control plane with thousands of HTTP routes. See
//! `bench/README.md`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::print_stdout, reason = "a benchmark")]

#[allow(dead_code, clippy::panic, reason = "shared with the tests")]
#[path = "../tests/cluster/control_plane.rs"]
mod control_plane;

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use evenkeel_testkit::{
    ChildProcess, Stream, TlsClient, command, missing, read_response, wait_until,
};
use serde_json::json;

use control_plane::{Cluster, TIMEOUT, with_cluster};

const BINARY: &str = env!("CARGO_BIN_EXE_evenkeel-kubernetes");
const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/helm/evenkeel");

const SIZES: [usize; 2] = [1_000, 5_000];
/// The number of routes that are added one by one; their median is reported.
const NEW_ROUTES: usize = 7;
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long a controller may take to write the status of all routes.
const STATUS_TIMEOUT: Duration = Duration::from_secs(60 * 60);
const ROUTES_PATH: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes";

const TRAEFIK_CLASS: &str = "{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass,
    metadata: {name: traefik}, spec: {controllerName: traefik.io/gateway-controller}}";
const GATEWAY: &str = "{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway,
    metadata: {name: public},
    spec: {gatewayClassName: CLASS, listeners: [{name: http, port: 80, protocol: HTTP}]}}";
/// Traefik does not take an endpoint without conditions for ready.
const SET_READY: &str = r#"patch endpointslice/app --type=json -p [{"op":"add","path":"/endpoints/0/conditions","value":{"ready":true,"serving":true}}]"#;

const TRAEFIK: &str = "--global.checknewversion=false --global.sendanonymoususage=false \
    --entrypoints.web.address=:80 --providers.providersthrottleduration=0 \
    --providers.kubernetesgateway";

fn main() {
    let definitions = std::env::var("GATEWAY_API_CRDS")
        .expect("GATEWAY_API_CRDS must name the folder with the definitions of Gateway API");
    let names = &["evenkeel", "traefik"][..if missing(&["traefik"]).is_some() { 1 } else { 2 }];
    println!("| Program | Routes | Start, s | Memory, MiB | New route, ms | Failed requests |");
    println!("|---|--:|--:|--:|--:|--:|");
    // Each has its own objects, because Traefik also writes status for the parents of others.
    for name in names {
        with_cluster(|cluster| {
            cluster.kubectl(&format!("apply --server-side -f {definitions}"));
            cluster.kubectl("wait --for=condition=Established crd --all");
            cluster.install("{ingress: {enabled: false}, gateway: {enabled: true}}");
            cluster.dir.write("evenkeel.toml", &cluster.config(0));
            cluster.apply(TRAEFIK_CLASS);
            cluster.apply(&GATEWAY.replace("CLASS", name));
            let _backend = cluster.backend("default", "app");
            cluster.kubectl(SET_READY);
            let mut count = 0;
            for size in SIZES {
                (count..size).for_each(|number| create_route(cluster, number));
                count = size;
                println!("| {name} | {size} | {} |", measure(cluster, name, &mut count));
            }
        });
    }
}

/// Returns the cells of one line. Only the second start counts, since the first writes the status.
fn measure(cluster: &Cluster, name: &str, count: &mut usize) -> String {
    let first = start(cluster, name, *count - 1);
    wait_until("the status of all routes", STATUS_TIMEOUT, || {
        sleep(Duration::from_secs(10));
        let controllers = "get httproutes -o jsonpath={.items[*].status.parents[*].controllerName}";
        cluster.kubectl(controllers).matches(name).count() == *count
    });
    drop(first);
    let begun = Instant::now();
    let process = start(cluster, name, *count - 1);
    let start_s = begun.elapsed().as_secs_f64();
    let is_done = AtomicBool::new(false);
    let (mut times, failed) = scope(|threads| {
        let load = threads.spawn(|| {
            let turns = std::iter::repeat_with(|| sleep(5 * POLL_INTERVAL));
            turns.take_while(|()| !is_done.load(Ordering::Relaxed)).filter(|()| !serves(0)).count()
        });
        let times: Vec<_> = (*count..*count + NEW_ROUTES).map(|new| add(cluster, new)).collect();
        is_done.store(true, Ordering::Relaxed);
        (times, load.join().unwrap())
    });
    *count += NEW_ROUTES;
    times.sort();
    let (mib, ms) = (process.rss_bytes() >> 20, times[NEW_ROUTES / 2].as_millis());
    format!("{start_s:.2} | {mib} | {ms} | {failed}")
}

/// Returns when the route `last` is served.
fn start(cluster: &Cluster, name: &str, last: usize) -> ChildProcess {
    let is_ours = name == "evenkeel";
    let ours = std::env::var("EVENKEEL_KUBERNETES_BINARY").unwrap_or_else(|_| BINARY.to_owned());
    let mut program = command(if is_ours { &ours } else { name });
    program
        .args(if is_ours { "run evenkeel.toml" } else { TRAEFIK }.split(' '))
        .current_dir(cluster.dir.path())
        .env("KUBECONFIG", cluster.dir.path().join("admin.kubeconfig"))
        .env("HOSTNAME", "replica")
        .env("EVENKEEL_ADMIN_TOKEN", "0".repeat(32));
    let process = ChildProcess::spawn(program).unwrap();
    wait_until("the routes", STATUS_TIMEOUT, || {
        assert!(process.exited().is_none(), "{}{}", process.stdout(), process.stderr());
        serves(last)
    });
    process
}

/// The time from the API server's response until the route is served.
fn add(cluster: &Cluster, number: usize) -> Duration {
    // The status of the previous route is written meanwhile.
    sleep(Duration::from_secs(2));
    create_route(cluster, number);
    let created = Instant::now();
    while !serves(number) {
        assert!(created.elapsed() < TIMEOUT, "route {number} is not served");
        sleep(POLL_INTERVAL);
    }
    created.elapsed()
}

fn create_route(cluster: &Cluster, number: usize) {
    let route = json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute",
        "metadata": { "name": format!("site{number}") },
        "spec": {
            "parentRefs": [{ "name": "public" }],
            "hostnames": [format!("site{number}.test")],
            "rules": [{ "backendRefs": [{ "name": "app", "port": 80 }] }],
        },
    })
    .to_string();
    let socket = connect(6443).unwrap();
    let tls = TlsClient::trusting(&cluster.authority);
    let mut stream = tls.connect(Stream::from(socket), "127.0.0.1").unwrap();
    let request = format!(
        "POST {ROUTES_PATH} HTTP/1.1\r\nhost: api\r\nauthorization: Bearer admin\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{route}",
        route.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let response = read_response(&mut stream, "POST").unwrap();
    assert_eq!(response.status, 201, "{}", response.text());
}

fn serves(number: usize) -> bool {
    let request = format!("GET / HTTP/1.1\r\nhost: site{number}.test\r\n\r\n");
    connect(80).is_ok_and(|mut socket| {
        socket.write_all(request.as_bytes()).is_ok()
            && read_response(&mut socket, "GET").is_ok_and(|response| response.status == 200)
    })
}

fn connect(port: u16) -> std::io::Result<TcpStream> {
    let socket = TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port)))?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}
