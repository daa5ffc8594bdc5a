//! PostgreSQL asks for TLS in its own protocol, before the handshake names a host.
//!
//! To route by that name, the proxy grants the request itself, and repeats it to the target.

use std::future::poll_fn;
use std::io::IoSlice;
use std::time::Duration;

use evenkeel_net::{Buffer, Stream, rt};
use evenkeel_types::Reason;

/// `SSLRequest`: its length, and the code 1234 5679.
pub(crate) const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
/// `GSSENCRequest`, which a client with a Kerberos ticket sends first.
const GSS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30];
const GRANTED: &[u8] = b"S";
const DECLINED: &[u8] = b"N";
/// How long a target may take to grant TLS.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Replies to the requests for encryption in a client's `first` bytes, of which there must be some,
/// and consumes them. Returns whether TLS was granted. Other protocols stay untouched.
pub(crate) async fn accept_tls_request(
    client: &Stream,
    first: &mut Buffer,
) -> Result<bool, Reason> {
    if first.filled() == GSS_REQUEST {
        reply(client, first, DECLINED).await?;
    }
    if first.filled() != TLS_REQUEST {
        return Ok(false);
    }
    reply(client, first, GRANTED).await?;
    Ok(true)
}

/// Replaces the request in `first` by the client's next bytes.
async fn reply(client: &Stream, first: &mut Buffer, reply: &[u8]) -> Result<(), Reason> {
    first.consume(first.len());
    write_all(client, reply).await.ok_or(Reason::ClientReset)?;
    poll_fn(|cx| client.poll_read(cx, first)).await.map_err(|_| Reason::ClientReset)?;
    Ok(())
}

/// Sends what is `unsent` of [`TLS_REQUEST`], and waits until the target grants it.
pub(crate) async fn request_tls(target: &Stream, unsent: &mut Buffer) -> Result<(), Reason> {
    let exchange = async {
        write_all(target, unsent.filled()).await?;
        unsent.consume(unsent.len());
        poll_fn(|cx| target.poll_read(cx, unsent)).await.ok()?;
        (unsent.filled() == GRANTED).then_some(())
    };
    rt::timeout(REPLY_TIMEOUT, exchange).await.flatten().ok_or(Reason::TlsHandshakeFailed)
}

async fn write_all(stream: &Stream, mut bytes: &[u8]) -> Option<()> {
    while !bytes.is_empty() {
        let written = poll_fn(|cx| stream.poll_write(cx, &[IoSlice::new(bytes)])).await;
        bytes = &bytes[written.ok().filter(|length| *length > 0)?..];
    }
    poll_fn(|cx| stream.poll_flush(cx)).await.ok()
}
