//! Stores a body that has no `Content-Length`, and has outgrown the memory.
//!
//! The file of an object begins with its length. So the body is first collected in a scratch file, by one
//! more reader beside its clients, and then copied.

use std::future::poll_fn;
use std::sync::Arc;

use evenkeel_cache::{BodyCursor, Entry, FetchTicket, NewEntry, StoredCopy};
use evenkeel_disk::store::{BLOCK_BYTES, ScratchFile};
use evenkeel_http1::Head;
use evenkeel_net::{budget, rt};

use super::copy::OpenCopy;
use super::job::run_on_disk;
use super::location::DiskLocation;

/// Begins to store the body of `entry`, which `cursor` reads from its first byte.
pub(crate) fn store(
    location: &DiskLocation,
    entry: &Arc<Entry>,
    request: &Head,
    cursor: BodyCursor,
) {
    let Some(ticket) = location.cache.successor(entry, request) else { return };

    let collector = Collector {
        location: location.clone(),
        entry: Arc::clone(entry),
        request: request.clone(),
    };
    drop(rt::spawn_local(async move { collector.run(cursor, ticket).await }));
}

struct Collector {
    location: DiskLocation,
    entry: Arc<Entry>,
    request: Head,
}

impl Collector {
    async fn run(self, cursor: BodyCursor, ticket: FetchTicket) -> Option<()> {
        if !self.location.is_writable() {
            return None;
        }

        let store = Arc::clone(&self.location.level.store);
        let serial = self.location.next_serial()?;
        let create = move || ScratchFile::create(&store, serial);
        let scratch = Arc::new(run_on_disk(&self.location.level.store, create).await?);
        let length = self.collect(cursor, &scratch).await?;

        let new = NewEntry {
            head: self.entry.head.clone(),
            body: self.location.cache.new_body_in_blocks(length),
            freshness: self.entry.freshness,
            sender: Arc::clone(&self.entry.sender),
        };
        let entry = ticket.entry(new, &self.request);
        let open = self.location.create_hidden(&entry)?;

        if copy_blocks(&scratch, &open, length).await.is_none() {
            open.copy.discard();
            return None;
        }

        let _ = ticket.store(&entry);
        self.location.confirm(&entry, &open);
        open.copy.reveal();
        Some(())
    }

    /// Returns the length of the body. A body without clients may be endless, and is given up.
    async fn collect(&self, mut cursor: BodyCursor, scratch: &Arc<ScratchFile>) -> Option<u64> {
        let mut length = 0;

        loop {
            let bytes = read_block(&mut cursor).await?;
            let is_last = (bytes.len() as u64) < BLOCK_BYTES;
            length += bytes.len() as u64;
            if !scratch.claim(bytes.len() as u64) {
                return None;
            }

            let scratch = Arc::clone(scratch);
            run_on_disk(&self.location.level.store, move || scratch.append(&bytes)).await?;
            if is_last {
                return Some(length);
            }
        }
    }
}

/// The next block, which is shorter at the end of the body.
async fn read_block(cursor: &mut BodyCursor) -> Option<Vec<u8>> {
    let mut bytes = vec![0; BLOCK_BYTES as usize];
    let mut filled = 0;

    while filled < bytes.len() {
        if cursor.is_last_reader() {
            return None;
        }

        match poll_fn(|cx| cursor.poll_read(cx, &mut bytes[filled..])).await.ok()? {
            0 => break,
            read => filled += read,
        }
        budget::proceed().await;
    }

    bytes.truncate(filled);
    Some(bytes)
}

async fn copy_blocks(scratch: &Arc<ScratchFile>, open: &OpenCopy, length: u64) -> Option<()> {
    for block in 0..length.div_ceil(BLOCK_BYTES).max(1) {
        let scratch = Arc::clone(scratch);
        open.write(move |file| file.write_block(block, &scratch.read_block(block, length)?))
            .await?;
    }
    Some(())
}
