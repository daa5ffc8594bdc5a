use super::*;

const CONFIG: FlowConfig = FlowConfig {
    idle: Some(Duration::from_secs(120)),
    expires_new_early: true,
    replies: None,
    sockets: 100,
};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(1_000 + ms)
}

fn key(port: u16) -> FlowKey {
    FlowKey::new(([192, 0, 2, 1], port).into(), [10, 0, 0, 1].into())
}

fn peer(target: u8) -> TargetPeer {
    TargetPeer { group: 0, address: ([10, 0, 1, target], 53).into() }
}

/// Begins a flow and sends one request.
fn send_request<'f>(
    flows: &mut FlowTable<&'f str>,
    port: u16,
    target: u8,
    now: Duration,
) -> Option<EndedFlow<&'f str>> {
    let (flow, ended) = flows.begin(key(port), peer(target), "", now);
    assert!(flows.handle_client_datagrams(flow, 1, 10, now));
    ended
}

#[test]
fn the_pause_of_a_client_is_not_latency() {
    let mut flows = FlowTable::new(CONFIG, 1);
    send_request(&mut flows, 1, 1, ms(1));
    let flow = flows.find(&key(1)).unwrap();
    flows.handle_client_datagrams(flow, 1, 10, ms(5_000));
    let reply = flows.handle_reply(peer(1), 1, 1, 9, ms(5_007)).unwrap();
    assert_eq!(reply.latency, Some(Duration::from_millis(7)));
}

#[test]
fn a_socket_serves_one_flow_of_each_target() {
    let mut flows = FlowTable::new(CONFIG, 1);
    (1..=3).for_each(|port| assert!(send_request(&mut flows, port, 1, ms(0)).is_none()));
    (4..=5).for_each(|port| assert!(send_request(&mut flows, port, 2, ms(0)).is_none()));
    let sockets = |ports: std::ops::RangeInclusive<u16>| -> Vec<u32> {
        ports.map(|port| flows.mapping(flows.find(&key(port)).unwrap()).0).collect()
    };
    assert_eq!((sockets(1..=3), sockets(4..=5)), (vec![1, 2, 3], vec![1, 2]));
    assert_eq!(flows.sockets(0), 4);
    let whose = |flows: &mut FlowTable<&str>, target, socket| {
        let response = flows.handle_reply(peer(target), socket, 1, 9, ms(7));
        response.map(|response| (response.key.client().port(), response.latency, response.is_last))
    };
    assert_eq!(whose(&mut flows, 1, 2), Some((2, Some(Duration::from_millis(7)), false)));
    assert_eq!(whose(&mut flows, 2, 2), Some((5, Some(Duration::from_millis(7)), false)));
    assert_eq!(whose(&mut flows, 2, 2), Some((5, None, false)), "it had asked only once");
    assert_eq!((whose(&mut flows, 2, 3), whose(&mut flows, 3, 1)), (None, None));
}

#[test]
fn flow_ends_with_its_last_reply() {
    let mut flows = FlowTable::new(FlowConfig { replies: Some(1), ..CONFIG }, 1);
    send_request(&mut flows, 1, 1, ms(0));
    // Resolver libraries query both address families at once.
    let flow = flows.find(&key(1)).unwrap();
    assert!(!flows.handle_client_datagrams(flow, 1, 10, ms(1)));
    let lasts = [2, 3].map(|at| flows.handle_reply(peer(1), 1, 1, 50, ms(at)).unwrap().is_last);
    assert_eq!(lasts, [false, true]);
    let ended = flows.end(flow, Reason::Finished, ms(3));
    assert_eq!((ended.datagrams_in, ended.bytes_in, ended.bytes_out), (2, 20, 100));
    assert_eq!(ended.duration, Duration::from_millis(3));
    assert!(flows.handle_reply(peer(1), 1, 1, 50, ms(4)).is_none(), "doubled by the network");
}

#[test]
fn socket_is_quarantined_before_reuse() {
    let next = |replies, at| {
        let mut flows = FlowTable::new(FlowConfig { replies, ..CONFIG }, 1);
        send_request(&mut flows, 1, 1, ms(0));
        flows.handle_reply(peer(1), 1, 1, 50, ms(1));
        let flow = flows.find(&key(1)).unwrap();
        flows.end(flow, Reason::Finished, ms(1));
        send_request(&mut flows, 2, 1, ms(at));
        flows.mapping(flows.find(&key(2)).unwrap()).0
    };
    assert_eq!([50, 51].map(|at| next(Some(1), at)), [2, 1]);
    assert_eq!([10_000, 10_001].map(|at| next(None, at)), [2, 1], "more answers might come");
}

#[test]
fn late_reply_restarts_the_quarantine() {
    let mut flows = FlowTable::new(CONFIG, 1);
    send_request(&mut flows, 1, 1, ms(0));
    let flow = flows.find(&key(1)).unwrap();
    flows.end(flow, Reason::Finished, ms(0));
    assert!(flows.handle_reply(peer(1), 1, 1, 50, ms(9_000)).is_none());
    for (port, at, socket) in [(2, 11_000, 2), (3, 20_000, 3), (4, 21_000, 1)] {
        send_request(&mut flows, port, 1, ms(at));
        assert_eq!(flows.mapping(flows.find(&key(port)).unwrap()).0, socket, "{at} ms");
    }
}

#[test]
fn new_flows_expire_sooner_and_are_evicted_first() {
    let mut flows = FlowTable::new(CONFIG, 1);
    send_request(&mut flows, 1, 1, ms(0));
    flows.handle_reply(peer(1), 1, 1, 50, ms(1));
    let proven = flows.find(&key(1)).unwrap();
    flows.handle_client_datagrams(proven, 1, 10, ms(2));
    send_request(&mut flows, 2, 1, ms(3));
    send_request(&mut flows, 3, 1, ms(4));
    let ended = |ended: Option<EndedFlow<&str>>| {
        ended.map(|ended| (ended.key.client().port(), ended.reason))
    };
    assert_eq!(ended(flows.evict(ms(5))), Some((2, Reason::FlowReplaced)));
    assert_eq!(flows.next_end(), Some(ms(4) + NEW_FLOW_IDLE_TIMEOUT));
    assert_eq!(ended(flows.poll_ended(ms(3) + NEW_FLOW_IDLE_TIMEOUT)), None);
    assert_eq!(
        ended(flows.poll_ended(ms(4) + NEW_FLOW_IDLE_TIMEOUT)),
        Some((3, Reason::IdleTimeout))
    );
    assert_eq!(flows.next_end(), Some(ms(120_002)));
    assert_eq!(ended(flows.poll_ended(ms(120_002))), Some((1, Reason::IdleTimeout)));
    assert_eq!((flows.next_end(), ended(flows.evict(ms(0)))), (None, None));
}

#[test]
fn new_flows_can_have_the_full_idle_timeout() {
    let mut flows = FlowTable::new(FlowConfig { expires_new_early: false, ..CONFIG }, 1);
    send_request(&mut flows, 1, 1, ms(0));
    assert_eq!(flows.next_end(), Some(ms(120_000)));
    flows.handle_reply(peer(1), 1, 1, 50, ms(60_000)).unwrap();
    assert!(flows.poll_ended(ms(179_999)).is_none());
    assert!(flows.poll_ended(ms(180_000)).is_some());
}

#[test]
fn evicts_a_flow_of_the_same_target_when_out_of_sockets() {
    let mut flows = FlowTable::new(FlowConfig { sockets: 2, ..CONFIG }, 1);
    assert!((1..=2).all(|port| send_request(&mut flows, port, 1, ms(u64::from(port))).is_none()));
    assert!(send_request(&mut flows, 9, 2, ms(0)).is_none());
    let replaced = send_request(&mut flows, 3, 1, ms(3)).unwrap();
    assert_eq!((replaced.key.client().port(), replaced.reason), (1, Reason::FlowReplaced));
    let (flow, replaced) = flows.redirect(flows.find(&key(9)).unwrap(), peer(1), ms(4));
    assert_eq!(replaced.map(|ended| ended.key.client().port()), Some(2));
    assert_eq!((flows.find(&key(9)), flows.mapping(flow).1, flows.len()), (Some(flow), peer(1), 2));
}

#[test]
fn flows_without_replies_share_a_socket() {
    let mut flows = FlowTable::new(FlowConfig { replies: Some(0), ..CONFIG }, 1);
    (1..=50).for_each(|port| assert!(send_request(&mut flows, port, 1, ms(0)).is_none()));
    assert_eq!(flows.sockets(0), 1);
    assert!(flows.handle_reply(peer(1), 0, 1, 9, ms(1)).is_none());
    let rejected = flows.flow_at(peer(1), 0).unwrap();
    assert_eq!(rejected, flows.find(&key(50)).unwrap(), "the last one that sent something");
    flows.end(rejected, Reason::Finished, ms(1));
    assert_eq!(flows.flow_at(peer(1), 0), None);
}

#[test]
fn sockets_are_given_up_after_a_peak() {
    let mut flows = FlowTable::new(FlowConfig { sockets: 1_000, ..CONFIG }, 1);
    (1..=500).for_each(|port| assert!(send_request(&mut flows, port, 1, ms(0)).is_none()));
    assert_eq!(flows.sockets(0), 501);
    while flows.poll_ended(ms(40_000)).is_some() {}
    (0..3).for_each(|n| flows.trim(ms(60_000 + n)));
    assert!(flows.sockets(0) <= 17, "{}", flows.sockets(0));
    assert!(send_request(&mut flows, 1, 1, ms(70_000)).is_none());
}

#[test]
fn a_flow_takes_at_most_200_bytes() {
    const MANY_FLOWS: u32 = 1 << 17;
    let config = FlowConfig { sockets: MANY_FLOWS, ..CONFIG };
    let mut flows = FlowTable::new(config, 1);
    for flow in 0..MANY_FLOWS {
        let client = (std::net::Ipv4Addr::from(flow), 9);
        // As many bytes as the UDP proxy attaches.
        flows.begin(
            FlowKey::new(client.into(), [0; 4].into()),
            peer((flow % 50) as u8),
            [0_u64; 8],
            ms(0),
        );
    }
    let each = flows.memory_bytes() / flows.len();
    assert!(each <= 200, "{each} bytes");
    while flows.poll_ended(ms(40_000)).is_some() {}
    (0..3).for_each(|n| flows.trim(ms(60_000 + n)));
    assert!(flows.memory_bytes() < 1 << 20, "{} bytes are left", flows.memory_bytes());
}
