//! One connection to an endpoint over standard input and output, as SSH's `ProxyCommand` needs it.
//!
//! Each of the two has a thread, since they may be files or terminals, which cannot be polled.

use std::future::{pending, poll_fn};
use std::io::{self, BufRead, Write};
use std::thread;

use evenkeel_agent::{RemoteEndpoint, dial};
use evenkeel_net::rt::{self, Either, mpsc};
use evenkeel_net::stream::preamble::send;
use evenkeel_net::{BufferPool, Stream};

use crate::exit::Exit;
use crate::output::CliError;

/// How many reads may wait in each direction.
const MAX_QUEUED_CHUNKS: usize = 16;

/// Relays until the server has finished, and all its bytes are written.
pub(super) fn run(remote: &RemoteEndpoint) -> Result<Exit, CliError> {
    let (input_sender, input) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let (output, output_receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    // It may wait for input forever, and ends with the process.
    thread::spawn(move || read_input(&input_sender));
    let writer = thread::spawn(move || write_output(output_receiver));

    let relayed = rt::run_worker(relay(remote, input, output));
    let written = writer.join().unwrap_or(Ok(()));
    relayed.map_err(|error| CliError::failed(format!("cannot start: {error}")))??;
    written.map_err(|error| CliError::failed(format!("cannot write the output: {error}")))?;
    Ok(Exit::Ok)
}

async fn relay(
    remote: &RemoteEndpoint,
    mut input: mpsc::Receiver<Vec<u8>>,
    output: mpsc::Sender<Vec<u8>>,
) -> Result<(), CliError> {
    let buffers = BufferPool::default();
    let stream = dial(remote, &buffers).await;
    let stream =
        stream.map_err(|error| CliError::failed(format!("cannot reach the endpoint: {error}")))?;

    let sending = async {
        while let Some(chunk) = input.recv().await
            && send(&stream, &chunk).await
        {}
        // If the connection has broken, so does the read.
        let _ = poll_fn(|cx| stream.poll_finish(cx)).await;
        pending::<std::convert::Infallible>().await
    };
    let Either::Left(received) = rt::either(receive(&stream, &buffers, output), sending).await;
    received.map_err(|error| CliError::failed(format!("the connection broke: {error}")))
}

async fn receive(
    stream: &Stream,
    buffers: &BufferPool,
    output: mpsc::Sender<Vec<u8>>,
) -> io::Result<()> {
    let mut buffer = buffers.buffer();
    while poll_fn(|cx| stream.poll_read(cx, &mut buffer)).await? > 0 {
        let chunk = buffer.filled().to_vec();
        buffer.consume(chunk.len());
        if output.send(chunk).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn read_input(chunks: &mpsc::Sender<Vec<u8>>) {
    let mut input = io::stdin().lock();
    while let Ok(chunk @ [_, ..]) = input.fill_buf() {
        let length = chunk.len();
        if chunks.blocking_send(chunk.to_vec()).is_err() {
            return;
        }
        input.consume(length);
    }
}

fn write_output(mut chunks: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    let mut output = io::stdout().lock();
    while let Some(chunk) = chunks.blocking_recv() {
        output.write_all(&chunk)?;
        output.flush()?;
    }
    Ok(())
}
