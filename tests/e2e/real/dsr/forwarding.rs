//! The path of packets.

use evenkeel_testkit::wait_until;

use super::lan::{
    WAIT_TIMEOUT, address, assert_unbroken, plug, sh, tcp_round_trip, udp_round_trip,
};
use super::target::{V4, V6};

#[test]
#[ignore = "takes long"]
fn targets_see_client_addresses_and_reply_directly() {
    const RESPONSE_BYTES: u64 = 2_000_000;
    for (mode, shown) in [("native", "xdp"), ("auto", "xdpgeneric")] {
        let lan = lan!(2);
        let proxy = lan.start(&lan.config(&format!("dsr.xdp = '{mode}'")));
        assert_eq!(lan.xdp().as_deref(), Some(shown));
        assert_eq!(proxy.admin.listener("web").bound, [V4, V6]);
        let to_balancer = || {
            sh(&lan.switch, "cat /sys/class/net/port1/statistics/tx_bytes")
                .trim()
                .parse::<u64>()
                .unwrap()
        };
        for service in [V4, V6] {
            let stream = lan.connect(service);
            let flow = lan.flow(service);
            tcp_round_trip(&stream, &"x".repeat(100_000));
            let targets = [0, 1, 1_472, 9_000, 65_507].map(|bytes| udp_round_trip(&flow, bytes));
            assert_eq!(targets, [targets[0]; 5]);
            let before = to_balancer();
            tcp_round_trip(&stream, &RESPONSE_BYTES.to_string());
            assert!(
                (1..RESPONSE_BYTES / 10).contains(&(to_balancer() - before)),
                "only acknowledgements"
            );
        }
    }
}

#[test]
fn metrics_count_only_inbound_packets() {
    let lan = lan!(1);
    let proxy = lan.launch(&lan.config("deny = 'fd00::9'")).start();
    wait_until("the target's address", WAIT_TIMEOUT, || {
        sh(&lan.balancer, "ip neighbour show 10.0.0.10").contains("lladdr")
    });
    proxy.admin.reload();
    for flow in [(); 5].map(|()| lan.flow(V4)) {
        (0..10).for_each(|_| assert_eq!(udp_round_trip(&flow, 72), 0));
    }
    lan.flow(V6).send(b"denied").unwrap();
    wait_until("the counters", WAIT_TIMEOUT, || {
        let web = proxy.admin.listener("web");
        let target = proxy.admin.target("app", &address(0));
        [web.requests, web.accepted, web.open, web.bytes_in, web.bytes_out] == [51, 5, 5, 5000, 0]
            && [target.requests, target.in_flight, target.bytes_to, target.bytes_from]
                == [5, 5, 5000, 0]
    });
    wait_until("the reason", WAIT_TIMEOUT, || proxy.admin.requests_ended("address-denied") == 1);
    assert_eq!(proxy.admin.metric("evenkeel_target_bytes_to_total", &["pool=\"app\""]), 5000.0);
}

#[test]
fn listeners_share_an_interface_but_not_their_pools_or_counters() {
    let lan = lan!(2);
    let of = |transport: &str, left_out| {
        let config = lan
            .config(&format!("dsr.transport = '{transport}'"))
            .replace(".web]", &format!(".{transport}]"));
        let config = config
            .replace("'app'", &format!("'{transport}'"))
            .replace(".app]", &format!(".{transport}]"));
        config.replace(
            &format!("{:?}", address(left_out)),
            &format!("{{ address = '{}', weight = 0 }}", address(left_out)),
        )
    };
    let proxy = lan.launch(&(of("tcp", 1) + &of("udp", 0))).start();
    lan.wait_for_only(1);
    let connections = [(); 20].map(|()| (lan.connect(V4), 0));
    assert_unbroken(&connections);
    wait_until("the counters", WAIT_TIMEOUT, || {
        proxy.admin.listener("tcp").open == 20
            && proxy.admin.target("udp", &address(1)).requests >= 24
    });
}

#[test]
fn tunnels_reach_targets_behind_routers_and_clients_learn_their_mtu() {
    let lan = lan!(1);
    lan.servers[0].unwrap_tunnels(&lan.targets[0]);
    sh(&lan.targets[0], "ip address add 10.1.0.1 dev lo; ip address add fd01::1 dev lo nodad");
    sh(&lan.balancer, "ip route add 10.1.0.1 via 10.0.0.10; ip route add fd01::1 via fd00::10");
    let proxy = lan.launch(&lan.config("").replace("10.0.0.10:", "10.1.0.1:")).start();
    proxy
        .wait_stderr("behind the router 10.0.0.10, which needs mode = \"ipip\"", WAIT_TIMEOUT)
        .unwrap();
    for (target, mtu) in [("10.1.0.1:", "mtu 1480"), ("[fd01::1]:", "mtu 1460")] {
        proxy.reload(lan.config("dsr.mode = 'ipip'").replace("10.0.0.10:", target));
        for (service, ip) in [(V4, "10.0.0.100"), (V6, "fd00::100")] {
            tcp_round_trip(&lan.connect(service), &"x".repeat(20_000));
            assert!(lan.client.ip(&["route", "get", ip]).unwrap().contains(mtu));
            udp_round_trip(&lan.flow(service), 1_000);
        }
    }
}

#[test]
fn changed_mac_addresses_of_target_and_balancer_are_followed() {
    let lan = lan!(1);
    let quick = "base_reachable_time_ms=500 delay_first_probe_time=0 ucast_solicit=1";
    sh(&lan.balancer, &format!("for key in {quick}; do sysctl -w net.ipv4.neigh.eth0.$key; done"));
    let _proxy = lan.start(&lan.config(""));
    sh(&lan.targets[0], "ip link set eth0 address 02:00:00:00:00:77");
    lan.wait_for(0);

    // Only a gratuitous ARP can update the client's neighbour cache in time.
    sh(&lan.client, "sysctl -w net.ipv4.neigh.eth0.delay_first_probe_time=999");
    sh(&lan.balancer, "ip link delete eth0");
    plug(&lan.switch, &lan.balancer, 1);
    lan.wait_for(0);
}

#[test]
fn direct_return_example_works_with_two_servers() {
    let mut lan = lan!(2);
    let example = include_str!("../../../../examples/direct-return.toml")
        .replace("server1", "10.0.0.10")
        .replace("server2", "10.0.0.11")
        .replace("announce", &format!("pin_directory = {:?}, announce", lan.pins.path()))
        .replace("check =", "interval = '200ms', timeout = '200ms', check =");
    let proxy = lan.start(&example);
    lan.servers.pop();
    lan.wait_for_only(0);
    assert_eq!(proxy.admin.metric("evenkeel_target_up", &["target=\"10.0.0.11:9000\""]), 0.0);
}
