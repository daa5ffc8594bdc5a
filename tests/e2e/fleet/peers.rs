//! With `fleet.secret`, the nodes find each other and open the peer channel.

use evenkeel_testkit::reserve_port;

use super::node::SECRET;
use super::*;

fn keys(etcd: &Etcd, bind: &dyn std::fmt::Display) -> String {
    format!("{}\nsecret.env = 'SECRET'\nbind = '{bind}'\n", etcd.keys())
}

#[test]
#[ignore = "needs etcd"]
fn limits_purges_affinity_and_bans_work_across_nodes() {
    need!("etcd", "etcdctl");
    let (etcd, origins) = (Etcd::start(), ["a", "b", "c"].map(Origin::start));
    let [n0, n1, mut n2] =
        ["n0", "n1", "n2"].map(|name| Node::start(name, &keys(&etcd, &"127.0.0.1:0")));
    for node in [&n0, &n1, &n2] {
        node.wait_peers(2);
    }

    let config = format!(
        "[pool.app]\ntargets = {:?}\naffinity = true\n\
         [[listener.web.route]]\npool = 'app'\n\
         [[listener.web.route]]\nwhen.path = '/limited'\nrespond.status = 200\n\
         rate_limit = {{ rate = '1/d', burst = 1000, shared = true }}\n\
         [listener.guarded]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'app'\n\
         ban = {{ after = '20/m', shared = true }}",
        origins.each_ref().map(ToString::to_string)
    );
    n0.apply(&config, &[]).expect_success();
    assert!(!etcd.control(&["get", "--prefix", "/"]).contains(SECRET));

    let mut client = Client::connect(n0.web());
    assert!((0..=1_000).any(|_| client.get("/limited").status == 429));
    let own_requests = std::cell::Cell::new(0);
    wait_until("the limit", WAIT_TIMEOUT, || {
        own_requests.update(|count| count + 1);
        n1.status_of("/limited") == 429
    });
    assert!(own_requests.get() < 1_000);

    let purged = n1.run(&["cache", "purge", "--all"]).expect_success();
    assert!(purged.contains("n0") && purged.contains("n2"), "{purged}");

    let chosen = n0.origin();
    wait_until("the affinity", WAIT_TIMEOUT, || {
        n2.admin.metric("evenkeel_pool_clients", &[]) > 0.0
    });
    assert_eq!(n2.origin(), chosen);

    n2.run(&["ban", "add", "192.0.2.7", "--listener", "guarded"]).expect_success();
    wait_until("the ban", WAIT_TIMEOUT, || {
        n0.admin.request("GET", "/api/v1/bans", "").text().contains("192.0.2.7")
    });

    n2.stop();
    n0.wait_peers(1);
}

#[test]
#[ignore = "needs etcd"]
fn nodes_that_start_without_etcd_find_their_peers_in_their_copies() {
    need!("etcd");
    let (mut etcd, ports) = (Etcd::start(), [reserve_port(), reserve_port()]);
    let mut nodes = [0, 1].map(|own| Node::start(&format!("n{own}"), &keys(&etcd, &ports[own])));
    nodes.iter().for_each(|node| node.wait_peers(1));
    nodes[0].apply(&responding(200), &[]).expect_success();

    etcd.kill();
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::restart);
    nodes.iter().for_each(|node| node.wait_peers(1));
}

#[test]
#[ignore = "needs etcd"]
fn a_peer_with_another_secret_or_a_wrong_address_is_a_problem() {
    need!("etcd");
    let (etcd, port, closed) = (Etcd::start(), reserve_port(), reserve_port());
    let node = Node::start("n0", &keys(&etcd, &"127.0.0.1:0"));
    let file = format!("file = {:?}", etcd.dir.write("secret", &"x".repeat(32)));
    let stranger = Node::start("stranger", &keys(&etcd, &port).replace("env = 'SECRET'", &file));
    let hidden =
        Node::start("hidden", &format!("{}advertise = '{closed}'", keys(&etcd, &"127.0.0.1:0")));

    wait_problem(&node, &format!("cannot connect to node stranger at {port}"));
    wait_problem(&node, &format!("cannot connect to node hidden at {closed}"));

    etcd.dir.write("secret", SECRET);
    assert_eq!(stranger.admin.reload().changes, ["fleet.secret changed"]);
    hidden.write(&keys(&etcd, &"127.0.0.1:0"));
    hidden.admin.reload();
    node.wait_peers(2);
    wait_until("the end", LEASE_TIMEOUT, || !node.problems().contains("cannot connect"));
}

#[test]
#[ignore = "needs etcd"]
fn nodes_move_from_sync_to_the_secret_one_at_a_time() {
    need!("etcd");
    let (etcd, ports) = (Etcd::start(), [reserve_port(), reserve_port()]);
    let sync = |own: usize| {
        format!(
            "\n[sync]\nbind = '{}'\npeers = '{}'\nsecret.env = 'SECRET'",
            ports[own],
            ports[1 - own]
        )
    };
    let nodes = [0, 1].map(|own| Node::start(&format!("n{own}"), &(etcd.keys() + &sync(own))));

    nodes[0].write(&(keys(&etcd, &"127.0.0.1:0") + &sync(0)));
    assert!(nodes[0].run(&["reload"]).stderr.contains("takes the place of [sync]"));

    for (node, port) in nodes.iter().zip(&ports) {
        node.write(&keys(&etcd, port));
        node.admin.reload();
        nodes.iter().for_each(|node| node.wait_peers(1));
    }
}

#[test]
#[ignore = "needs etcd"]
fn apply_warns_of_what_needs_a_peer_channel() {
    need!("etcd");
    let etcd = Etcd::start();
    let nodes: [Node; 2] = start_fleet(&etcd, &responding(200));
    let plan = |config: &str| {
        let result = nodes[0].apply(config, &["--dry-run"]);
        assert_eq!(result.code, Some(0), "{result:?}");
        result.stderr
    };
    let secure = "pool.app = { targets = ['127.0.0.1:1'], affinity = true }\n\
                  [listener.secure]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'app'\n\
                  tls.automatic.names = 'example.com'\n\
                  [issuer.test]\ndirectory = 'https://127.0.0.1:1/dir'\naccept_terms = true";

    assert!(!plan(&responding(201)).contains("fleet.secret"));
    let printed = plan(secure);
    for expected in ["set `fleet.secret` on n0, n1", "automatic certificates", "their affinity"] {
        assert!(printed.contains(expected), "{printed}");
    }

    for node in &nodes {
        node.write(&keys(&etcd, &"127.0.0.1:0"));
        node.admin.reload();
    }
    nodes.iter().for_each(|node| node.wait_peers(1));
    assert!(!plan(secure).contains("fleet.secret"));
}

#[test]
#[ignore = "needs etcd"]
fn a_node_has_the_same_name_in_its_cluster() {
    need!("etcd");
    let (etcd, port) = (Etcd::start(), reserve_port());
    let keys = format!("{}\n[cluster]\nbind = '{port}'\nkey.env = 'SECRET'", etcd.keys());
    let node = Node::start("north", &keys);

    let listed = node.admin.request("GET", "/api/v1/nodes", "").text();
    assert!(listed.contains("\"north\""), "{listed}");

    node.write(&(keys + "\nnode = 'south'"));
    assert!(node.admin.reload().hints.concat().contains("called both north and south"));
}

#[test]
#[ignore = "needs etcd"]
fn the_nodes_stay_connected_while_their_secret_is_replaced() {
    need!("etcd");
    let (etcd, ports) = (Etcd::start(), [reserve_port(), reserve_port()]);
    let nodes = [0, 1].map(|own| Node::start(&format!("n{own}"), &keys(&etcd, &ports[own])));
    let old = "secret.env = 'SECRET'";
    let new = format!("secret.file = {:?}", etcd.dir.write("secret", &"x".repeat(32)));

    for step in [format!("{old}\nother_{new}"), format!("{new}\nother_{old}"), new] {
        for ((node, port), other) in nodes.iter().zip(&ports).zip(["n1", "n0"]) {
            node.write(&keys(&etcd, port).replace(old, &step));
            node.admin.reload();

            node.wait_peers(1);
            wait_until("a purge on both nodes", WAIT_TIMEOUT, || {
                let purged = node.run(&["cache", "purge", "--all"]);
                purged.code == Some(0) && purged.stdout.contains(other)
            });
        }
    }

    nodes[1].write(&keys(&etcd, &ports[1]));
    nodes[1].admin.reload();
    wait_problem(&nodes[0], "cannot connect to node n1");
}
