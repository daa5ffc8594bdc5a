//! Drives the Brotli library's encoder, whose `Write` adapter does not let us choose the hasher.

use std::io;

use brotli::enc::StandardAlloc;
use brotli::enc::backward_references::{
    AdvHasher, BrotliHasherParams, H6Sub, H9Opts, Struct1, UnionHasher,
};
use brotli::enc::encode::{BrotliEncoderOperation, BrotliEncoderStateStruct};

/// 256 KiB.
const WINDOW_BITS: i32 = 18;
/// How much input may be buffered before we flush it. By default that is half a megabyte, for which
/// the encoder needs another three.
const MAX_BUFFERED_BYTES: usize = 32 << 10;
/// From quality 5, the library finds matches by their first four bytes instead of five. In a long
/// text, short matches then displace the good ones, and the result can be larger than with quality
/// 4. This hasher takes five bytes, and the same 1 MiB.
const HASHER: BrotliHasherParams = BrotliHasherParams {
    type_: 6,
    bucket_bits: 13,
    block_bits: 5,
    hash_len: 5,
    num_last_distances_to_check: 16,
    literal_byte_score: 0,
};

/// An encoder for one body, because it cannot be reset.
pub(crate) struct BrotliEncoder {
    // Boxed, because it is large.
    state: Box<BrotliEncoderStateStruct<StandardAlloc>>,
    /// Input bytes since the last flush.
    buffered: usize,
}

impl BrotliEncoder {
    pub(crate) fn new(quality: i32) -> Self {
        let mut state = Box::new(BrotliEncoderStateStruct::new(StandardAlloc::default()));
        state.params.quality = quality;
        state.params.lgwin = WINDOW_BITS;
        if quality >= 5 {
            state.params.hasher = HASHER;
            state.hasher_ = hasher();
        }

        Self { state, buffered: 0 }
    }

    pub(crate) fn write(&mut self, body: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        for piece in body.chunks(MAX_BUFFERED_BYTES) {
            self.run(BrotliEncoderOperation::BROTLI_OPERATION_PROCESS, piece, out)?;

            self.buffered += piece.len();
            if self.buffered >= MAX_BUFFERED_BYTES {
                self.flush(out)?;
            }
        }
        Ok(())
    }

    pub(crate) fn flush(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        self.buffered = 0;
        self.run(BrotliEncoderOperation::BROTLI_OPERATION_FLUSH, b"", out)
    }

    pub(crate) fn finish(mut self, out: &mut Vec<u8>) -> io::Result<()> {
        while !self.state.is_finished() {
            self.run(BrotliEncoderOperation::BROTLI_OPERATION_FINISH, b"", out)?;
        }
        Ok(())
    }

    /// Repeats an operation until it has taken all input and has no more output.
    fn run(
        &mut self,
        operation: BrotliEncoderOperation,
        mut input: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        let mut space = [0; 4096];
        loop {
            let mut read = 0;
            let mut written = 0;
            let is_ok = self.state.compress_stream(
                operation,
                &mut input.len(),
                input,
                &mut read,
                &mut space.len(),
                &mut space,
                &mut written,
                &mut None,
                &mut |_, _, _, _| (),
            );
            if !is_ok {
                return Err(io::ErrorKind::InvalidData.into());
            }

            out.extend_from_slice(&space[..written]);
            input = &input[read..];
            if input.is_empty() && !self.state.has_more_output() {
                return Ok(());
            }
        }
    }
}

/// An empty table for [`HASHER`].
fn hasher() -> UnionHasher<StandardAlloc> {
    let BrotliHasherParams { bucket_bits, block_bits, hash_len, .. } = HASHER;

    UnionHasher::H6(AdvHasher {
        GetHasherCommon: Struct1 {
            params: HASHER,
            is_prepared_: 1,
            dict_num_lookups: 0,
            dict_num_matches: 0,
        },
        specialization: H6Sub {
            hash_mask: (1 << (8 * hash_len)) - 1,
            hash_shift_: 64 - bucket_bits,
            bucket_size_: 1 << bucket_bits,
            block_mask_: (1 << block_bits) - 1,
            block_bits_: block_bits,
        },
        num: vec![0_u16; 1 << bucket_bits].into(),
        buckets: vec![0_u32; 1 << (bucket_bits + block_bits)].into(),
        h9_opts: H9Opts::new(&HASHER),
    })
}
