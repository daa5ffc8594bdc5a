use std::io;
use std::sync::Arc;

use evenkeel_mux::Role;
use evenkeel_tls::ClusterKeys;
use tokio::net::{TcpListener, TcpStream};

use super::*;

fn channel(id: PeerId) -> Arc<PeerChannel> {
    PeerChannel::new(Peer { id, name: format!("n{id}") }, false)
}

async fn connect(from: &Arc<PeerChannel>, to: &Arc<PeerChannel>, secret: &str) -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (dialed, accepted) =
        (TcpStream::connect(listener.local_addr()?).await?, listener.accept().await?.0);
    let keys = ["secret", secret].map(|secret| ClusterKeys::new(secret, None).unwrap());
    let opened = tokio::try_join!(
        PeerConnection::open(from, dialed, Role::Client, Route::Sync, keys[0].clone()),
        PeerConnection::open(to, accepted, Role::Server, Route::Sync, keys[1].clone()),
    )?;
    for (connection, channel) in [(opened.0, Arc::clone(from)), (opened.1, Arc::clone(to))] {
        let keys = keys[0].clone();
        tokio::spawn(async move { connection.run(&channel, || Some(keys.clone())).await });
    }
    Ok(())
}

#[tokio::test]
async fn one_connection_carries_the_topics_of_both_sides() {
    let (a, b) = (channel(1), channel(2));
    let [mut at_a, mut at_b] = [&a, &b].map(|side| side.subscribe(Topic::Bans));
    let [mut limits_a, mut limits_b] = [&a, &b].map(|side| side.subscribe(Topic::Limits));
    let only_a = a.subscribe(Topic::Certificates);
    connect(&a, &b, "other").await.unwrap_err();
    connect(&b, &a, "secret").await.unwrap();
    let mut replaced = [at_a.recv().await.unwrap(), at_b.recv().await.unwrap()];
    connect(&a, &b, "secret").await.unwrap();
    let (mut from_a, mut from_b) = (at_a.recv().await.unwrap(), at_b.recv().await.unwrap());
    assert_eq!(
        (replaced[0].receiver.recv().await, replaced[1].receiver.recv().await),
        (None, None)
    );
    connect(&b, &a, "secret").await.unwrap();

    // The end of one topic leaves the others.
    limits_a.close();
    while limits_a.recv().await.is_some() {}
    let mut limits = limits_b.recv().await.and(limits_b.recv().await).unwrap();
    assert_eq!(limits.receiver.recv().await, None);
    for message in [vec![1], vec![2; MAX_MESSAGE_BYTES]] {
        from_a.sender.send(message.clone()).await.unwrap();
        assert!(from_b.receiver.recv().await == Some(message));
    }
    assert_eq!((from_b.peer.name.as_str(), a.counts().0, b.counts().0), ("n1", 1, 1));
    assert!(only_a.is_empty() && at_a.is_empty());

    let _again = b.subscribe(Topic::Bans);
    a.disconnected(Route::Sync, 2).await;
    assert_eq!(from_a.receiver.recv().await, None);
}

#[test]
fn a_connection_fails_while_a_subscriber_has_too_many_waiting() {
    let own = channel(1);
    let mut streams = own.subscribe(Topic::Bans);
    let open = || own.open_streams(channel(2).own(), u16::MAX).map(drop);

    (0..crate::channel::MAX_QUEUED_STREAMS).for_each(|_| open().unwrap());
    assert!(matches!(open(), Err(ChannelError::SubscriberBusy)));

    streams.try_recv().unwrap();
    open().unwrap();
}
