//! How many packets one core forwards, by direct server return or as a UDP proxy. The balancer is
//! at one end of a virtual cable; at the other end, the XDP program of `packets.c` is both clients
//! and target.

use std::net::UdpSocket;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, ensure};
use aya::Ebpf;
use aya::maps::Array;
use aya::programs::{Xdp, XdpMode};
use evenkeel_testkit::{BpfFs, Launcher, Netns};
use procfs::process::all_processes;

use crate::environment::{installed, output};
use crate::machine::core_list;
use crate::run_setup::RunSetup;
use crate::stats::usage::{CoreUsage, Sample, measure_usage};
use crate::template::workspace_root;

/// Datagrams on their way: fewer than the queue of a veth holds, so that the balancer spends no
/// time on those it must drop.
const WINDOW: usize = 240;

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let cores = &setup.bench_env.cores;
    let near = Netns::new().map_err(Error::msg)?;
    let far = Netns::new().map_err(Error::msg)?;
    let (device, far_device) =
        near.connect("10.0.0.1/24", &far, "10.0.0.2/24").map_err(Error::msg)?;
    output(near.command("ethtool").args(["-K", &device, "gro", "on"]))?;
    let load = far.enter(|| reflect(setup, &far_device))?;
    let arrived: Array<_, u64> =
        load.map("arrived").context("packets.c lacks its map")?.try_into()?;

    let pins = BpfFs::mount().map_err(Error::msg)?;
    let core = core_list(&cores.proxy);
    let protocol = if setup.work.dsr == Some(true) {
        format!(
            "'dsr'\ndsr = {{ interface = '{device}', xdp = 'native', pin_directory = {:?} }}",
            pins.path()
        )
    } else {
        "'udp'\nudp.answers = 0".to_owned()
    };
    let config = format!(
        "workers.count = 1\n[listener.a]\nbind = '10.0.0.1:9000'\npool = 'a'\nprotocol = {protocol}\n\
         [pool.a]\ntargets = ['10.0.0.2:9000']"
    );
    let launch = Launcher::new(&setup.peer.program, config)
        .wrap(&[&near.wrap()[..], &["taskset", "-c", &core]].concat());
    let proxy = launch.try_start().map_err(Error::msg)?;
    receive_on(&near, &device, &core)?;
    receive_on(&far, &far_device, &core_list(&cores.load))?;

    let first = far.enter(|| UdpSocket::bind("10.0.0.2:0"))?;
    for _ in 0..WINDOW {
        first.send_to(&vec![7; setup.work.body], "10.0.0.1:9000")?;
        // The kernel queues only a few while it resolves the Ethernet address.
        sleep(Duration::from_millis(1));
    }
    sleep(Duration::from_secs(setup.warmup.into()));
    let (rate, used) = measure_usage(proxy.pid(), cores, || {
        let before = arrived.get(&0, 0)?;
        let begun = Instant::now();
        sleep(Duration::from_secs(setup.seconds.into()));
        Ok((arrived.get(&0, 0)? - before) as f64 / begun.elapsed().as_secs_f64())
    })?;
    ensure!(rate > 0.0, "not one packet arrived");
    let stats = vec![("µs/packet", 3, 1e6 / rate), ("packets/s", 0, rate)];
    // The kernel's work for the balancer is not that of its process.
    let busy = CoreUsage { proxy_share: used.busy.proxy_cores, ..used.busy };
    Ok(Sample { figures: stats, busy: Some(busy), errors: 0 })
}

/// Builds the load's program, which runs on this device until it is dropped.
fn reflect(setup: &RunSetup<'_>, device: &str) -> Result<Ebpf> {
    let object = format!("{}/packets.o", setup.bench_env.dir());
    let options = [
        "-target",
        "bpfel",
        "-O2",
        "-fno-strict-aliasing",
        "-c",
        "bench/load/packets.c",
        "-o",
        &object,
    ];
    output(Command::new(installed("clang")?).args(options).current_dir(workspace_root()))?;
    let mut load = Ebpf::load_file(object)?;
    let program: &mut Xdp =
        load.program_mut("reflect").context("packets.c lacks its program")?.try_into()?;
    program.load()?;
    program.attach(&std::ffi::CString::new(device)?, XdpMode::Driver)?;
    Ok(load)
}

/// Otherwise the kernel would receive on the core of the sender.
fn receive_on(host: &Netns, device: &str, core: &str) -> Result<()> {
    output(host.command("sh").args(["-c", &format!("echo 1 >/sys/class/net/{device}/threaded")]))?;
    let mut all = all_processes()?.flatten().filter_map(|process| process.stat().ok());
    let thread = all.find(|stat| stat.comm.starts_with(&format!("napi/{device}-")));
    let thread = thread.context("the kernel's thread for the interface is not visible")?;
    output(Command::new("taskset").args(["-cp", core, &thread.pid.to_string()])).map(drop)
}
