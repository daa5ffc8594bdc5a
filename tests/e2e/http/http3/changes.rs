//! Reloads and upgrades under load.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use evenkeel_test_size::test_size;
use evenkeel_testkit::{NewProcess, wait_until};
use tokio::task::JoinSet;

use super::client::NO_ERROR;
use super::*;
use crate::process::helpers::run_cli_on;
use crate::support::need_linux;

/// Clients that send one POST after another, never retry, and reconnect only after GOAWAY.
#[derive(Default)]
struct Load {
    responses: AtomicUsize,
    connections: AtomicUsize,
    is_stopped: AtomicBool,
}

impl Load {
    fn start(site: &Site) -> (Arc<Self>, JoinSet<()>) {
        let load = Arc::new(Self::default());
        let clients = (0..3).map(|_| Arc::clone(&load).send(site.address(), site.tls())).collect();
        (load, clients)
    }

    async fn send(self: Arc<Self>, to: SocketAddr, tls: TlsClient) {
        while !self.is_stopped.load(SeqCst) {
            let client = H3Client::connect(to, &tls).await.unwrap();
            self.connections.fetch_add(1, SeqCst);
            let goes_away = AtomicBool::new(false);
            let control = async {
                let _stream = client.goaway().await.unwrap();
                goes_away.store(true, SeqCst);
                std::future::pending::<()>().await;
            };
            let requests = async {
                while !goes_away.load(SeqCst) && !self.is_stopped.load(SeqCst) {
                    let mut stream =
                        client.request("POST", "/", &[("x-answer-bytes", "3000")]).await.unwrap();
                    stream.send_data(b"payload").await.unwrap();
                    stream.finish();
                    assert_eq!(stream.head().await.unwrap().0, 200);
                    assert_eq!(stream.body().await.unwrap().0.len(), 3_000);
                    self.responses.fetch_add(1, SeqCst);
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
            };
            tokio::select! { () = control => {}, () = requests => {} }
            client.close().await;
        }
    }

    fn wait_for_responses(&self) {
        let before = self.responses.load(SeqCst);
        wait_until("responses", WAIT_TIMEOUT, || self.responses.load(SeqCst) > before + 3);
    }

    async fn finish(&self, clients: JoinSet<()>, site: &Site) {
        self.is_stopped.store(true, SeqCst);
        clients.join_all().await;
        assert_eq!(site.origin.journal().len(), self.responses.load(SeqCst));
    }
}

#[test]
fn reloads_touch_no_connection() {
    let site = Site::new();
    let proxy = start(site.config());
    run(async {
        let (load, clients) = Load::start(&site);
        for round in 0..test_size(20, 100) {
            let keys = ["http3.retry = 'always'", "http3 = true\nhttp.max_streams = 9"];
            proxy.reload(
                site.https()
                    .listener(keys[round % 2])
                    .pool(format!("connect_timeout = '{}s'", 10 + round)),
            );
            load.wait_for_responses();
        }
        load.finish(clients, &site).await;
        assert_eq!(load.connections.load(SeqCst), 3);
    });
}

#[test]
fn connections_end_at_their_limits_without_losing_a_request() {
    for limit in ["http.max_connection_requests = 5", "http.max_connection_age = '200ms'"] {
        let site = Site::new();
        let _proxy = start(site.config().listener(limit));
        run(async {
            let (load, clients) = Load::start(&site);
            wait_until("new connections", WAIT_TIMEOUT, || load.connections.load(SeqCst) >= 9);
            load.finish(clients, &site).await;
        });
    }
}

#[test]
fn repeated_upgrades_lose_no_request() {
    need_linux!("steering by connection ID");
    let site = Site::new();
    let proxy = start(site.config());
    run(async {
        let (load, clients) = Load::start(&site);
        let pid = Cell::new(proxy.pid());
        let mut processes = Vec::new();
        for _ in 0..test_size(5, 20) {
            load.wait_for_responses();
            let connections = load.connections.load(SeqCst);
            run_cli_on(&proxy, &["upgrade"]).expect_success();
            processes.push(NewProcess::wait(&proxy.admin, pid.get()));
            pid.set(processes.last().unwrap().pid);
            wait_until("new connections", WAIT_TIMEOUT, || {
                load.connections.load(SeqCst) >= connections + 3
            });
        }
        load.finish(clients, &site).await;

        let (_, old_processes) = processes.split_last().unwrap();
        wait_until("the old processes to end", WAIT_TIMEOUT, || {
            !old_processes.iter().any(NewProcess::is_running)
        });
    });
}

#[test]
fn an_upgrade_lets_a_request_finish() {
    let site = Site::new();
    let proxy = start(site.config());
    run(async {
        let client = site.connect().await;
        let mut upload = client.request("POST", "/", &[]).await.unwrap();
        assert_eq!(status(&client).await, 200);
        run_cli_on(&proxy, &["upgrade"]).expect_success();
        let _new = NewProcess::wait(&proxy.admin, proxy.pid());
        let _control = client.goaway().await.unwrap();
        upload.send_data(b"late").await.unwrap();
        upload.finish();
        assert_eq!(upload.head().await.unwrap().0, 200);
        assert_eq!(client.close_code().await, NO_ERROR);
        assert!(proxy.wait_exit(WAIT_TIMEOUT).success());
        assert_eq!(status(&site.connect().await).await, 200);
    });
}

#[test]
fn a_reload_turns_it_on_and_off_and_replaces_the_certificate() {
    let site = Site::new();
    let proxy = start(site.https());
    run(async {
        proxy.reload(site.config());
        let client = site.connect().await;
        let other = TestCa::new("Other");
        other.issue(&["a.test"]).write(&site.certificate());
        proxy.reload(site.config());
        let other = TlsClient::trusting(&other);
        H3Client::connect(site.address(), &other).await.unwrap().close().await;

        let mut upload = client.request("POST", "/", &[]).await.unwrap();
        assert_eq!(status(&client).await, 200);
        proxy.reload(site.https());
        let _control = client.goaway().await.unwrap();
        // The old sockets are still in use.
        proxy.write_config(site.config().bind([format!(":{}", site.address().port())]));
        let rejection = proxy.admin.request("POST", "/api/v1/reload", "").text();
        assert!(rejection.contains("HTTP/3 is in use on 127.0.0.1"), "{rejection}");
        proxy.reload(site.config());
        assert_eq!(status(&H3Client::connect(site.address(), &other).await.unwrap()).await, 200);
        upload.finish();
        assert_eq!(upload.head().await.unwrap().0, 200);
        assert_eq!(client.close_code().await, NO_ERROR);
    });
}
