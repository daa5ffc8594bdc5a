//! Many concurrent requests on one HTTP/2 connection must not affect each other.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_net::rt::{self, Instant};
use evenkeel_test_size::test_size;
use evenkeel_types::SplitMix64;
use h2::client::SendRequest;

use crate::h2_downstream::requests::{connect, field, h2c, read, request};
use evenkeel_test_harness::http_proxy::{ONE_TARGET, Peer, run_scenario};
use evenkeel_test_support::memory::Simulation;

/// Simulates all targets, which respond with their port after the time that `delay` gives for it.
/// Returns a count of their requests.
fn serve(world: &Simulation, delay: impl Fn(u16) -> Duration + 'static) -> Rc<Cell<u32>> {
    let network = world.network.clone();
    let delay = Rc::new(delay);
    let requests = Rc::new(Cell::new(0));
    let count = Rc::clone(&requests);
    rt::spawn_local(async move {
        loop {
            let (port, end) = network.accept().await;
            let delay = Rc::clone(&delay);
            let requests = Rc::clone(&requests);
            rt::spawn_local(async move {
                let mut target = Peer::new(end);
                while target.head().await.is_some() {
                    requests.set(requests.get() + 1);
                    rt::sleep(delay(port)).await;
                    target
                        .send(format!(
                            "HTTP/1.1 200 OK\r\nport: {port}\r\ncontent-length: 2\r\n\r\nok"
                        ))
                        .await;
                }
            });
        }
    });
    count
}

/// Sends one request, and returns the port of the target.
async fn send_request(client: &SendRequest<bytes::Bytes>, method: &str) -> Result<u16, h2::Error> {
    let mut client = client.clone().ready().await?;
    let mut response = client.send_request(request(method, "/"), true)?.0.await?;
    assert_eq!(read(response.body_mut()).await.unwrap().0, b"ok");
    Ok(field(&response, "port").parse().unwrap())
}

/// A bug in other projects (grpc-go#1387, envoy#39876): requests that crossed the GOAWAY were lost.
/// Here each one either gets a response, or is rejected before any target has seen it, in a way
/// that lets the client retry.
#[test]
#[ignore = "takes long"]
fn no_request_is_lost_around_drains() {
    let mut random = SplitMix64::new(4);
    let all = Rc::new(Cell::new(0));
    while all.get() < test_size(10_000, 100_000) {
        let drain_at = all.get() + 1 + random.below(1_000) as u32;
        let before = all.get();
        run_scenario(&h2c(ONE_TARGET), async |world| {
            let turn = Cell::new(0);
            let requests =
                serve(world, move |_| Duration::from_millis(turn.replace((turn.get() + 1) % 3)));
            let client = connect(world).await;
            let due = Rc::new(rt::Notify::new());
            let user = |_| {
                let send = client.send.clone();
                let all = Rc::clone(&all);
                let due = Rc::clone(&due);
                rt::spawn_local(async move {
                    loop {
                        if let Err(error) = send_request(&send, "POST").await {
                            return error;
                        }
                        if all.replace(all.get() + 1) == drain_at {
                            due.notify_one();
                        }
                    }
                })
            };
            let users: Vec<_> = (0..32).map(user).collect();
            due.notified().await;
            world.drain.start();
            for user in users {
                let error = user.await.unwrap();
                assert!(
                    error.is_go_away() && error.reason() == Some(h2::Reason::NO_ERROR),
                    "{error}"
                );
            }
            assert_eq!(requests.get(), all.get() - before);
        });
    }
}

#[test]
fn f05_slow_target_does_not_delay_other_streams() {
    let p99_of_others = |slow: u64| {
        let times = Rc::new(RefCell::new(Vec::new()));
        run_scenario(&h2c("targets = ['10.0.0.1:1', '10.0.0.2:2', '10.0.0.3:3']"), async |world| {
            serve(world, move |port| Duration::from_millis(if port == 3 { slow } else { 10 }));
            let client = connect(world).await;
            let mut users = Vec::new();
            for _ in 0..1_000 {
                let send = client.send.clone();
                let times = Rc::clone(&times);
                users.push(rt::spawn_local(async move {
                    let begun = Instant::now();
                    if send_request(&send, "GET").await.unwrap() != 3 {
                        times.borrow_mut().push(begun.elapsed());
                    }
                }));
                rt::sleep(Duration::from_millis(5)).await;
            }
            for user in users {
                user.await.unwrap();
            }
        });
        let mut times = times.take();
        times.sort_unstable();
        assert!(times.len() > 600);
        times[times.len() * 99 / 100]
    };
    let quiet = p99_of_others(10);
    let meanwhile = p99_of_others(1_000);
    assert!(meanwhile <= quiet.mul_f64(1.2), "{quiet:?} became {meanwhile:?}");
}
