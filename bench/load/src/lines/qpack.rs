//! The part of a QPACK decoder that lets a server use its dynamic table (RFC 9204 §4.3, §4.4).
//! It acknowledges entries and field sections, but keeps no fields.
#![allow(clippy::disallowed_types, reason = "a client of the benchmark is no part of a plane")]

use std::sync::Arc;

use anyhow::Result;
use quinn::{Connection, RecvStream, SendStream};
use tokio::io::AsyncReadExt;
use tokio::sync::Mutex;

/// A control stream whose SETTINGS allow a table of 64 KiB, as Chromium's do.
const CONTROL: &[u8] = b"\0\x04\x05\x01\x80\x01\0\0";
const ENCODER_STREAM: u8 = 2;
const DECODER_STREAM: u8 = 3;
const ONE_MORE_INSERT: u8 = 1;

/// The client's unidirectional streams.
pub(super) struct Decoder {
    _control: SendStream,
    output: Mutex<SendStream>,
}

impl Decoder {
    pub(super) async fn start(connection: &Connection) -> Result<Arc<Self>> {
        let mut control = connection.open_uni().await?;
        control.write_all(CONTROL).await?;
        let mut output = connection.open_uni().await?;
        output.write_all(&[DECODER_STREAM]).await?;

        let decoder = Arc::new(Self { _control: control, output: Mutex::new(output) });
        tokio::spawn(Arc::clone(&decoder).accept_streams(connection.clone()));
        Ok(decoder)
    }

    /// Acknowledges a field section if it refers to the table.
    pub(super) async fn handle_section(&self, stream: u64, section: &[u8]) -> Result<()> {
        if section.first() == Some(&0) {
            return Ok(());
        }

        let mut instruction = vec![0x80 | stream.min(0x7f) as u8];
        if let Some(mut rest) = stream.checked_sub(0x7f) {
            while rest >= 0x80 {
                instruction.push(0x80 | rest as u8);
                rest >>= 7;
            }
            instruction.push(rest as u8);
        }
        Ok(self.output.lock().await.write_all(&instruction).await?)
    }

    async fn accept_streams(self: Arc<Self>, connection: Connection) {
        while let Ok(stream) = connection.accept_uni().await {
            tokio::spawn(Arc::clone(&self).read_stream(stream));
        }
    }

    async fn read_stream(self: Arc<Self>, mut stream: RecvStream) -> Result<()> {
        if stream.read_u8().await? != ENCODER_STREAM {
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
            return Ok(());
        }

        loop {
            if read_instruction(&mut stream).await? {
                self.output.lock().await.write_all(&[ONE_MORE_INSERT]).await?;
            }
        }
    }
}

/// Returns true if the instruction adds an entry.
async fn read_instruction(stream: &mut RecvStream) -> Result<bool> {
    let first = stream.read_u8().await?;
    let has_name_index = first >= 0x80;
    let number = read_integer(stream, first, if has_name_index { 6 } else { 5 }).await?;

    match first {
        // Duplicate, and Set Dynamic Table Capacity.
        ..0x20 => return Ok(true),
        0x20..0x40 => return Ok(false),
        0x40..0x80 => stream.read_exact(&mut vec![0; number]).await?,
        0x80.. => {}
    }

    let first = stream.read_u8().await?;
    let value_bytes = read_integer(stream, first, 7).await?;
    stream.read_exact(&mut vec![0; value_bytes]).await?;
    Ok(true)
}

/// Reads the rest of an integer that begins in the last `bits` of `first`.
async fn read_integer(stream: &mut RecvStream, first: u8, bits: u32) -> Result<usize> {
    let mask = (1 << bits) - 1;
    let mut number = usize::from(first) & mask;
    if number < mask {
        return Ok(number);
    }

    for shift in [0, 7, 14] {
        let byte = stream.read_u8().await?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    Ok(number)
}
