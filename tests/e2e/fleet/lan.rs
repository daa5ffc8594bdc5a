//! Machines on one Ethernet, whose bridge is in the namespace of the calling thread.

use evenkeel_testkit::{Netns, command};

/// The address of the calling thread's namespace.
pub(super) const GATEWAY: &str = "10.93.0.1";
pub(super) const VIRTUAL_ADDRESS: &str = "10.93.0.100";

pub(super) fn address(machine: usize) -> String {
    format!("10.93.0.{}", 10 + machine)
}

/// The caller must have entered a namespace of its own.
pub(super) fn machines<const N: usize>() -> [Netns; N] {
    ip("link add lan address 02:00:00:00:00:01 up type bridge");
    ip(&format!("address add {GATEWAY}/24 dev lan"));

    std::array::from_fn(|index| {
        let machine = Netns::new().unwrap();
        let name = machine.name();
        ip(&format!("link add port{index} type veth peer name eth0 netns {name}"));
        ip(&format!("link set port{index} master lan up"));
        ip(&format!("-n {name} address add {}/24 dev eth0", address(index)));
        ip(&format!("-n {name} link set eth0 up"));
        machine
    })
}

pub(super) fn has_virtual_address(machine: &Netns) -> bool {
    machine.ip(&["address", "show", "eth0"]).unwrap().contains(VIRTUAL_ADDRESS)
}

#[track_caller]
fn ip(line: &str) {
    let output = command("ip").args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}
