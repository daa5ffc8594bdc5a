//! Take-overs as a client sees them.

use std::time::Instant;

use evenkeel_testkit::ChildProcess;

use super::*;

/// Begins a request every 20 ms, and gives each 200 ms. Whenever another machine responds, it
/// prints its name, the time since the last response, and how many requests were lost.
const CLIENT: &str = r#"
import asyncio, itertools, sys, time
last = (None, 0, -1)
async def ask(number):
    global last
    reader, writer = await asyncio.open_connection(sys.argv[1], 80)
    writer.write(b'GET / HTTP/1.0\r\nhost: a\r\n\r\n')
    name = chr((await reader.read())[-1])
    writer.close()
    if name != last[0]:
        print(f'{name} after {time.monotonic() - last[1]:.2f} s, {number - last[2] - 1} lost', flush=True)
    last = (name, time.monotonic(), number)
async def main():
    for number in itertools.count():
        asyncio.gather(asyncio.wait_for(ask(number), 0.2), return_exceptions=True)
        await asyncio.sleep(0.02)
asyncio.run(main())
"#;

/// A machine that says its name on port 80, and balances over the targets of the last host on
/// port 81.
fn machine(lan: &Lan, host: usize, name: &str, priority: u8) -> Evenkeel {
    let config = format!(
        "[listener.name]\nbind = '{VIRTUAL_IP}:80'\nprotocol = 'http'\n\
         route = [{{ when = {{ path = '/**' }}, respond = {{ status = 200, body = '{name}' }} }}]\n\
         [listener.web]\nbind = '{VIRTUAL_IP}:81'\nprotocol = 'http'\npool = 'app'\n\
         [pool.app]\ntargets = ['10.9.0.3:1', '10.9.0.3:2', '10.9.0.3:3']\nalgorithm = 'random'\naffinity = {{ by = 'client-ip' }}\n\
         [sync]\nbind = ':9910'\npeers = ['10.9.0.1:9910', '10.9.0.2:9910']\nsecret = {{ env = 'SECRET' }}\n\
         [vrrp.web]\ninterface = 'eth0'\nrouter_id = 7\naddresses = '{VIRTUAL_IP}/24'\nadvertise_interval = '{SLOW_INTERVAL}'\n\
         priority = {priority}\npools = 'app'\nmin_available_percent = 100\n"
    );
    launch(config).env("SECRET", &"s".repeat(32)).wrap(&lan.hosts[host].wrap()).start()
}

fn take_over(what: &str, fail: impl FnOnce(&Lan, &Evenkeel)) {
    need!("curl", "python3");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let outside = &lan.hosts[2];
    let target = |port| {
        format!(
            "[listener.t{port}]\nbind = ':{port}'\nprotocol = 'http'\n\
             route = [{{ when = {{ path = '/**' }}, respond = {{ status = 200, body = '{port}' }} }}]\n"
        )
    };
    let _targets = launch([1, 2, 3].map(target).concat()).wrap(&outside.wrap()).start();
    let clients: Vec<_> = (20..28).map(|host| format!("10.9.0.{host}")).collect();
    for client in &clients {
        outside.ip(&["address", "add", client, "dev", "eth0"]).unwrap();
    }
    let send = |from: &String| {
        let output = outside
            .command("curl")
            .args(["-fs", "-m", "10", "--interface", from, &format!("{VIRTUAL_IP}:81")])
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    // With the highest priority, it does not wait for others.
    let a = machine(&lan, 0, "a", 255);
    wait_role(&a, "active", "peer-silent");
    let b = machine(&lan, 1, "b", 100);
    let before: String = clients.iter().map(send).collect();
    wait_until("the clients to be shared", WAIT_TIMEOUT, || {
        b.admin.clients().len() == clients.len()
    });
    let mut client = outside.command("python3");
    client.args(["-c", CLIENT, VIRTUAL_IP]);
    let client = ChildProcess::spawn(client).unwrap();
    assert!(client.wait_stdout("a after", WAIT_TIMEOUT).is_some(), "{}", client.stderr());

    let begun = Instant::now();
    fail(&lan, &a);
    assert!(client.wait_stdout("b after", WAIT_TIMEOUT).is_some(), "{}", b.stderr());
    println!("{what}: {:.2?}; {}", begun.elapsed(), client.stdout().lines().last().unwrap());
    assert_eq!(
        (before.len(), clients.iter().map(send).collect::<String>()),
        (clients.len(), before)
    );
}

#[test]
#[ignore = "needs curl"]
fn clients_keep_their_targets_if_the_process_is_killed() {
    take_over("SIGKILL", |_, active| active.signal(signal::SIGKILL));
}

#[test]
#[ignore = "needs curl"]
fn clients_keep_their_targets_if_the_process_is_frozen() {
    take_over("SIGSTOP", |_, active| active.signal(signal::SIGSTOP));
}

#[test]
#[ignore = "needs curl"]
fn clients_keep_their_targets_if_the_link_goes_down() {
    take_over("link down", |lan, _| lan.plug(0, "down"));
}

#[test]
#[ignore = "needs curl"]
fn clients_keep_their_targets_if_the_machine_has_too_few() {
    take_over("unfit", |_, active| {
        active.admin.change("POST", "/api/v1/pools/app/targets/10.9.0.3:1/drain", "");
        wait_role(active, "backup", "unfit");
        assert_eq!(router(active).fault.unwrap(), "pool app has 2 of 3 targets available");
    });
}

#[test]
fn without_preemption_or_after_giving_up_a_machine_leaves_the_address_where_it_is() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let b = lan.start_first(1, "b", "priority = 100");
    let a = lan.start_advertising(SLOW_INTERVAL, 0, "a", "priority = 200\npreempt = false");
    let stays = || {
        wait_heard(&a, 100);
        // By now its timer runs, with which it would take over before the fourth.
        lan.wait_adverts(0, 4);
        assert_eq!((router(&a).takeovers, router(&a).peer_priority), (0, Some(100)));
    };
    stays();
    a.reload(std::fs::read_to_string(a.config_path()).unwrap().replace("preempt = false", ""));
    wait_role(&b, "backup", "peer-preferred");
    a.admin.change("POST", "/api/v1/vrrp/web/give-up", "");
    wait_role(&b, "active", "peer-silent");
    a.signal(signal::SIGUSR2);
    let _new_process = NewProcess::wait(&a.admin, a.pid());
    stays();
}

#[test]
fn a_reload_that_adds_a_peer_does_not_drop_the_address() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let a = lan.start_first(0, "a", "priority = 200\nunicast_peers = ['10.9.0.3']");
    let before = std::fs::read_to_string(a.config_path()).unwrap();
    a.reload(before.replace("'10.9.0.3'", "'10.9.0.3', '10.9.0.2'"));
    let b =
        lan.start_advertising(SLOW_INTERVAL, 1, "b", "priority = 100\nunicast_peers = '10.9.0.1'");
    wait_heard(&b, 200);
    assert_eq!(router(&a).takeovers, 1);
}

#[test]
fn a_machine_that_has_given_up_does_not_take_the_address_back_after_a_reload() {
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let a = lan.start_first(0, "a", "priority = 200");
    let b = lan.start_advertising(SLOW_INTERVAL, 1, "b", "priority = 100");
    wait_heard(&b, 200);
    a.admin.change("POST", "/api/v1/vrrp/web/give-up", "");
    wait_role(&b, "active", "peer-silent");
    let before = std::fs::read_to_string(a.config_path()).unwrap();
    a.reload(before.replace("priority = 200", "priority = 200\nvirtual_mac = true"));
    // It would take over before the fifth.
    lan.wait_adverts(0, 5);
    assert_eq!(router(&a).takeovers, 1);
}

#[test]
fn a_machine_that_has_given_up_does_not_take_the_address_back_after_a_fault_and_an_upgrade() {
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let a = lan.start_first(0, "a", "priority = 200");
    let b = lan.start_advertising(SLOW_INTERVAL, 1, "b", "priority = 100");
    wait_heard(&b, 200);
    a.admin.change("POST", "/api/v1/vrrp/web/give-up", "");
    wait_role(&b, "active", "peer-silent");
    // An interface that is gone is a fault that begins and ends when the test says so.
    let before = std::fs::read_to_string(a.config_path()).unwrap();
    a.reload(before.replace("eth0", "none0"));
    wait_role(&a, "faulty", "internal");
    a.reload(&before);
    wait_role(&a, "backup", "recovered");
    a.signal(signal::SIGUSR2);
    let _new_process = NewProcess::wait(&a.admin, a.pid());
    wait_heard(&a, 100);
    // By now its timer runs, with which it would take over before the fourth.
    lan.wait_adverts(0, 4);
    assert_eq!(router(&a).takeovers, 0);
}

#[test]
#[ignore = "needs curl"]
fn winner_announces_the_address_after_a_partition_heals() {
    need!("curl");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let a = lan.start(0, "a", "priority = 200");
    wait_role(&a, "active", "peer-silent");
    let b = lan.start(1, "b", "priority = 100");
    // Until its first announcements are over.
    std::thread::sleep(std::time::Duration::from_secs(5));
    lan.wait_responder("a");
    // The client is silent, so only announcements change what it knows.
    let wait_known = |host: usize| {
        let link = lan.hosts[host].ip(&["-brief", "link", "show", "eth0"]).unwrap();
        let mac = link.split_whitespace().nth(2).unwrap();
        wait_until(&link, WAIT_TIMEOUT, || {
            lan.hosts[2].ip(&["neighbour", "show", VIRTUAL_IP]).unwrap().contains(mac)
        });
    };
    lan.partition(true);
    wait_known(1);
    lan.partition(false);
    wait_role(&b, "backup", "peer-preferred");
    wait_known(0);
}
