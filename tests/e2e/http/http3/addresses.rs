//! A connection survives a change of the client's address, also if it is passed through.

use std::net::UdpSocket;

use tokio::sync::mpsc;

use super::*;

/// A NAT for one client.
struct Nat {
    address: SocketAddr,
    rebind: mpsc::Sender<()>,
}

impl Nat {
    async fn start(to: SocketAddr) -> Self {
        let bind = async || tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let (inside, mut outside) = (bind().await, bind().await);
        let (rebind, mut requests) = mpsc::channel(1);
        let address = inside.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut up, mut down, mut client) = (vec![0; 1 << 16], vec![0; 1 << 16], address);
            loop {
                tokio::select! {
                    biased;
                    request = requests.recv() => match request {
                        Some(()) => outside = bind().await,
                        None => return,
                    },
                    Ok((length, from)) = inside.recv_from(&mut up) => {
                        client = from;
                        drop(outside.send_to(&up[..length], to).await);
                    }
                    Ok(length) = outside.recv(&mut down) => drop(inside.send_to(&down[..length], client).await),
                }
            }
        });
        Self { address, rebind }
    }
}

#[test]
fn migration_and_rebinding_keep_a_connection() {
    let site = Site::new();
    let proxy = start(site.config().workers(4));
    run(async {
        let nat = Nat::start(site.address()).await;
        let (behind_nat, mobile) =
            (H3Client::connect(nat.address, &site.tls()).await.unwrap(), site.connect().await);
        for _ in 0..12 {
            assert_eq!((status(&behind_nat).await, status(&mobile).await), (200, 200));
            nat.rebind.send(()).await.unwrap();
            mobile.endpoint.rebind(UdpSocket::bind("127.0.0.2:0").unwrap()).unwrap();
        }
        assert_eq!(status(&mobile).await, 200);
    });
    assert_eq!(site.origin.journal().last().unwrap().header("x-forwarded-for"), Some("127.0.0.1"));
    assert_eq!(proxy.admin.listener("web").accepted, 2);
}

#[test]
fn a_passed_through_connection_keeps_its_target() {
    let site = Site::new();
    let targets = [(); 3].map(|()| start(site.config().workers(1).bind([non_ephemeral_address()])));
    let front = start(
        Config::udp()
            .workers(4)
            .targets(targets.iter().map(Evenkeel::web))
            .listener("udp.flow = 'quic'"),
    );
    run(async {
        for _ in 0..3 {
            let nat = Nat::start(front.web()).await;
            let client = H3Client::connect(nat.address, &site.tls()).await.unwrap();
            for _ in 0..3 {
                assert_eq!((status(&client).await, status(&client).await), (200, 200));
                nat.rebind.send(()).await.unwrap();
            }
        }
    });
    assert!(front.admin.listener("web").accepted >= 9);
    assert_eq!(targets.iter().map(|target| target.admin.listener("web").accepted).sum::<u64>(), 3);
}
