//! Every public item of the `evenkeel` crate at 0.1.0.

use std::error::Error as StdError;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel::extend::{
    Algorithm, Answer, Check, Decision, Discovery, Eligible, Extensions, Failure, FieldNameError,
    Filter, HeaderName, Headers, Listed, Loads, Pick, Request, Slot, TargetAddr, Ticket,
};
use evenkeel::{Config, ConfigBuilder, Error, LoadBalancingAlgorithm, Server};
use evenkeel_testkit::{Client, Origin, TempDir, WAIT_TIMEOUT, wait_until};

use super::{assert_impl, send};

#[test]
fn types_keep_their_traits() {
    assert_impl!(Config, Server => Debug + Send + Sync + Unpin + 'static);
    assert_impl!(ConfigBuilder, Extensions => Debug + Clone + Default + Send + Sync + Unpin + 'static);
    assert_impl!(Extensions => Eq);
    assert_impl!(Error, FieldNameError => StdError + Clone + Eq + Send + Sync + Unpin + 'static);
    assert_impl!(Decision, Eligible, HeaderName, Listed => Debug + Clone + Eq + Send + Sync + Unpin + 'static);
    assert_impl!(FieldNameError, LoadBalancingAlgorithm, Slot, Ticket => Debug + Copy + Eq + Send + Sync);
    assert_impl!(Slot, TargetAddr => Debug + Clone + Hash + Ord + Send + Sync + Unpin + 'static);
    assert_impl!(LoadBalancingAlgorithm, TargetAddr => Display + Hash + FromStr<Err: StdError + Clone + Eq + Send + Sync>);
    assert_impl!(HeaderName => FromStr<Err = FieldNameError>);
    assert_impl!(Answer<'static>, Headers<'static> => Debug + Send + Sync);
    assert_impl!(Request<'static> => Debug);

    let _: fn(Failure) -> Box<dyn StdError + Send + Sync> = |failure| failure;
    let _: fn(Pick) -> Box<dyn Fn(&dyn Loads, Ticket) -> Option<Slot> + Send + Sync> = |pick| pick;
    let _: (Option<&dyn Algorithm>, Option<&dyn Filter>) = (None, None);
    let _: fn(evenkeel::prelude::ConfigBuilder) -> ConfigBuilder = |builder| builder;
    let _: fn(evenkeel::prelude::Server) -> Server = |server| server;
    let _: LoadBalancingAlgorithm = evenkeel::prelude::LoadBalancingAlgorithm::First;
}

#[test]
fn algorithms_keep_their_names() {
    use LoadBalancingAlgorithm as A;
    const ALL: &[A] = A::ALL;
    const NAME: &str = A::First.as_str();
    assert_eq!(NAME, "first");
    for (algorithm, name, key) in [
        (A::RoundRobin, "round-robin", "None"),
        (A::LeastConnections, "least-connections", "None"),
        (A::Random, "random", "None"),
        (A::P2c, "p2c", "None"),
        (A::PeakEwma, "peak-ewma", "None"),
        (A::IpHash, "ip-hash", "ClientIp"),
        (A::IpPortHash, "ip-port-hash", "ClientIpPort"),
        (A::ConsistentHash, "consistent-hash", "ClientIp"),
        (A::Maglev, "maglev", "ClientIp"),
        (A::Rendezvous, "rendezvous", "ClientIp"),
        (A::First, "first", "None"),
    ] {
        let text: &'static str = algorithm.as_str();
        assert_eq!((text, algorithm.to_string().as_str()), (name, name));
        assert_eq!(name.parse::<A>(), Ok(algorithm));
        assert!(ALL.contains(&algorithm));
        // The type of the key is not exported.
        assert_eq!(format!("{:?}", algorithm.key()), key);
    }
}

#[test]
fn values_keep_their_fields_and_variants() {
    let addresses: [(&str, TargetAddr); 3] = [
        ("127.0.0.1:80", TargetAddr::Ip(SocketAddr::from((Ipv4Addr::LOCALHOST, 80)))),
        ("app:80", TargetAddr::Name { host: Arc::<str>::from("app"), port: 80_u16 }),
        ("unix:/app.sock", TargetAddr::Unix(PathBuf::from("/app.sock"))),
    ];
    for (text, address) in addresses {
        assert_eq!((text.parse().as_ref(), address.to_string().as_str()), (Ok(&address), text));
        let authority: Option<String> = address.authority();
        assert_eq!(authority.as_deref(), Some(text).filter(|text| !text.starts_with("unix:")));
    }
    let Ok(TargetAddr::Agent(id)) = "agent:0000000000000001".parse() else {
        panic!("not an agent")
    };
    assert_eq!((id.0, id.is_movable()), (1_u64, true));

    let _ = Eligible { slot: Slot(0_u32), address: TargetAddr::Agent(id), weight: 1_u16 };
    for (name, error) in [
        ("a b", FieldNameError::Invalid),
        ("content-length", FieldNameError::Framing),
        ("host", FieldNameError::Host),
    ] {
        assert_eq!(HeaderName::from_str(name), Err(error));
    }
    assert!(!FieldNameError::Forwarded.to_string().is_empty());

    let pick: Pick =
        Heaviest.build(&[Eligible { slot: Slot(7), address: TargetAddr::Agent(id), weight: 1 }]);
    assert_eq!(pick(&Idle, Ticket { sequence: 0_u64, hash: 0_u64, random: 0_u64 }), Some(Slot(7)));
}

/// Users implement `Loads` to test their algorithms.
struct Idle;

impl Loads for Idle {
    fn admits(&self, _: Slot) -> bool {
        true
    }

    fn in_flight(&self, _: Slot) -> u32 {
        0
    }

    fn in_flight_in_all(&self) -> u64 {
        0
    }

    fn latency_us(&self, _: Slot) -> u32 {
        0
    }
}

/// Always picks the target with the highest weight.
struct Heaviest;

impl Algorithm for Heaviest {
    fn build(&self, targets: &[Eligible]) -> Pick {
        let slot: Option<Slot> =
            targets.iter().max_by_key(|target| target.weight).map(|target| target.slot);
        Box::new(move |loads: &dyn Loads, ticket: Ticket| {
            let slot: Slot = slot?;
            let _: (u32, u64, u64, u64) = (slot.0, ticket.sequence, ticket.hash, ticket.random);
            let _: (u32, u64, u32) =
                (loads.in_flight(slot), loads.in_flight_in_all(), loads.latency_us(slot));
            loads.admits(slot).then_some(slot)
        })
    }
}

/// Fails for one address.
struct FailsFor(String);

impl Check for FailsFor {
    async fn check(&self, target: &TargetAddr) -> Result<(), Failure> {
        if target.to_string() == self.0 { Err("rejected by the test".into()) } else { Ok(()) }
    }
}

/// Returns a fixed list, and records the pool that it was called for.
struct Fixed(Vec<Listed>, Arc<Mutex<String>>);

impl Discovery for Fixed {
    async fn list(&self, pool: &str) -> Result<Vec<Listed>, Failure> {
        pool.clone_into(&mut self.1.lock().unwrap());
        Ok(self.0.clone())
    }
}

/// Copies what it sees into headers.
struct Annotate;

impl Filter for Annotate {
    fn request(&self, request: &mut Request<'_>) -> Decision {
        let name = |text: &str| -> HeaderName { text.parse().unwrap() };
        let (method, path): (&str, &str) = (request.method(), request.path_and_query());
        if path == "/denied" {
            return Decision::Respond { status: 403_u16, body: String::from("denied") };
        }
        let client: Option<IpAddr> = request.client();
        let summary = format!("{method} {path} {}", client.unwrap());
        let headers: &mut Headers<'_> = &mut request.headers;
        let input: Vec<&[u8]> = headers.values("x-input").collect();
        let input: Vec<u8> = input.concat();
        let () = headers.set(&name("x-summary"), summary);
        let () = headers.add(&name("x-copy"), input);
        let () = headers.remove(&name("x-input"));
        let () = request.on_answer(move |answer: &mut Answer<'_>| {
            let status: u16 = answer.status();
            let headers: &mut Headers<'_> = &mut answer.headers;
            headers.add(&name("x-status"), status.to_string());
        });
        Decision::Pass
    }
}

#[tokio::test]
async fn all_four_extensions_are_called() {
    let [light, heavy, failing] = ["light", "heavy", "failing"].map(Origin::start);
    let listed = [(&light, 1_u16), (&heavy, 2), (&failing, 3)].map(|(origin, weight)| Listed {
        address: origin.to_string(),
        weight,
        priority: 0_u16,
    });
    let pool = Arc::new(Mutex::new(String::new()));
    let extensions: Extensions = Extensions::new()
        .algorithm("heaviest", Heaviest)
        .check("fails", FailsFor(failing.to_string()))
        .discovery("fixed", Fixed(listed.to_vec(), Arc::clone(&pool)))
        .filter("annotate", Annotate);
    let builder: ConfigBuilder = ConfigBuilder::new()
        .listen_address("127.0.0.1:0")
        .extensions(extensions)
        .listener("filters = ['annotate']")
        .pool("algorithm = 'custom:heaviest'\ndiscover = { custom = 'fixed' }")
        .pool(String::from(
            "health = { check = 'custom:fails', interval = '100ms', timeout = '100ms' }",
        ))
        .toml("[workers]\ncount = 1");
    let mut server: Server = Server::new(builder.build());
    server.start().await.unwrap();
    let address: SocketAddr = server.address().unwrap();

    // Only discovery, the check and the algorithm together send everything to this origin.
    wait_until("all requests to reach the heaviest healthy target", WAIT_TIMEOUT, || {
        (0..8).all(|_| Client::connect(address).get("/").header("x-origin") == Some("heavy"))
    });
    assert_eq!(*pool.lock().unwrap(), "main");

    let mut client = Client::connect(address);
    client.send(
        "GET /a?b=1 HTTP/1.1\r\nhost: a\r\nx-input: 1\r\nx-input: 2\r\nx-summary: forged\r\n\r\n",
    );
    assert_eq!(client.response("GET").header("x-status"), Some("200"));
    let mut requests =
        [&light, &heavy, &failing].into_iter().flat_map(|origin| origin.journal().entries());
    let received = requests.find(|request| request.path == "/a?b=1").unwrap();
    assert_eq!(
        ["x-summary", "x-copy", "x-input"].map(|name| received.header(name)),
        [Some("GET /a?b=1 127.0.0.1"), Some("12"), None]
    );
    let denied = client.get("/denied");
    assert_eq!((denied.status, denied.text().as_str()), (403, "denied"));
    drop(client);
    server.stop().await;
}

#[tokio::test]
async fn server_starts_reloads_and_stops() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let dir = TempDir::new();
    let config: Config = ConfigBuilder::default()
        .listen_address(String::from("127.0.0.1:0"))
        .upstream_servers::<String>(vec![format!("http://{a}")])
        .upstream_servers::<&str>([])
        .load_balancing_algorithm(LoadBalancingAlgorithm::RoundRobin)
        .health_check("/healthz")
        .toml("[workers]\ncount = 1")
        .build();
    let checked: Result<(), &Error> = config.check();
    checked.unwrap();
    let mut server: Server = Server::new(config);
    let unbound: Option<SocketAddr> = server.address();
    assert_eq!(unbound, None);
    let started: Result<(), Error> = send(server.start()).await;
    started.unwrap();
    assert_eq!(Client::connect(server.address().unwrap()).get("/").origin(), "a");
    let running: Result<Result<(), Error>, _> =
        tokio::time::timeout(Duration::from_millis(10), send(server.run())).await;
    assert!(running.is_err());

    let text = format!(
        "admin.bind = 'off'\nworkers.count = 1\npool.main.targets = ['{b}']\n\
         [listener.main]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'main'\n"
    );
    let file: PathBuf = dir.write("evenkeel.toml", &text);
    let reloaded: Result<(), Error> = server.reload(Config::from_file(&file));
    reloaded.unwrap();
    assert_eq!(Client::connect(server.address().unwrap()).get("/").origin(), "b");

    let file: PathBuf = dir.write("evenkeel.toml", &format!("{text}filters = ['annotate']"));
    let error: Error = server.reload(Config::from_file(file.to_str().unwrap())).unwrap_err();
    assert!(error.to_string().contains("annotate"));
    let config: Config =
        Config::from_file_with(file, Extensions::default().filter("annotate", Annotate));
    server.reload(config).unwrap();
    assert_eq!(Client::connect(server.address().unwrap()).get("/denied").status, 403);
    let () = send(server.stop()).await;
}
