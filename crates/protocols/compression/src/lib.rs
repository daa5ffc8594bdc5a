//! Compresses bodies with gzip, Brotli or Zstandard, as they arrive.
//!
//! Owns: the libraries behind these codings, and how much time and memory each may take.
//!
//! Does not know: HTTP, which responses are compressed, or how many compressors there may be.
//!
//! ```
//! use evenkeel_types::{CompressionLevel, ContentCoding};
//! use evenkeel_compression::Compressor;
//!
//! let mut compressor = Compressor::new(ContentCoding::Gzip, CompressionLevel::Balanced)?;
//! let mut out = Vec::new();
//! compressor.write(b"first line\n", &mut out)?;
//! compressor.flush(&mut out)?; // The receiver can read the first line now.
//! compressor.write(b"second line\n", &mut out)?;
//! compressor.finish(&mut out)?;
//! assert_eq!(out[..2], [0x1f, 0x8b]);
//! # Ok::<(), std::io::Error>(())
//! ```

mod brotli_encoder;

use std::{fmt, io};

use evenkeel_types::{CompressionLevel, ContentCoding};
use flate2::{Compress, Compression, FlushCompress};
use zstd::stream::raw::{CParameter, Encoder, InBuffer, Operation, OutBuffer};

use self::brotli_encoder::BrotliEncoder;

/// By [`CompressionLevel`]. Higher levels, here and for the other codings, save a few percent of the
/// bytes for several times the CPU time. Larger windows gain little on typical responses.
const GZIP_LEVELS: [u32; 3] = [1, 4, 7];
/// 32 KiB, the maximum.
const GZIP_WINDOW_BITS: u8 = 15;
const BROTLI_QUALITIES: [i32; 3] = [1, 4, 5];
const ZSTD_LEVELS: [i32; 3] = [1, 3, 7];
/// 128 KiB.
const ZSTD_WINDOW_BITS: u32 = 17;
/// By default, the tables of this level are made for a larger window, and take 768 KiB instead
/// of 384.
const ZSTD_TABLE_BITS: [u32; 2] = [16, 15];

/// How much output space is reserved at a time.
const OUTPUT_GROWTH_BYTES: usize = 4096;

/// Compresses one body after another.
pub struct Compressor(Backend);

enum Backend {
    Gzip(Compress),
    /// With its quality.
    Brotli(Option<BrotliEncoder>, i32),
    Zstd(Encoder<'static>),
}

impl Compressor {
    /// # Errors
    /// If there is no memory for it.
    pub fn new(coding: ContentCoding, level: CompressionLevel) -> io::Result<Self> {
        Ok(Self(match coding {
            ContentCoding::Gzip => Backend::Gzip(Compress::new_gzip(
                Compression::new(GZIP_LEVELS[level as usize]),
                GZIP_WINDOW_BITS,
            )),
            ContentCoding::Brotli => Backend::Brotli(None, BROTLI_QUALITIES[level as usize]),
            ContentCoding::Zstd => {
                let [hash, chain] = ZSTD_TABLE_BITS;
                let mut encoder = Encoder::new(ZSTD_LEVELS[level as usize])?;
                encoder.set_parameter(CParameter::WindowLog(ZSTD_WINDOW_BITS))?;
                encoder.set_parameter(CParameter::HashLog(hash))?;
                encoder.set_parameter(CParameter::ChainLog(chain))?;
                Backend::Zstd(encoder)
            }
        }))
    }

    /// Takes more of the body, and appends what is ready to `out`, which may be nothing.
    ///
    /// # Errors
    /// If memory is short. The body cannot be completed then.
    pub fn write(&mut self, body: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        match &mut self.0 {
            Backend::Gzip(gzip) => deflate(gzip, body, FlushCompress::None, out),
            Backend::Brotli(encoder, quality) => {
                let brotli = encoder.get_or_insert_with(|| BrotliEncoder::new(*quality));
                brotli.write(body, out)
            }
            Backend::Zstd(zstd) => {
                let mut body = InBuffer::around(body);
                while body.pos() < body.src.len() {
                    with_zstd_output(out, |room| zstd.run(&mut body, room))?;
                }
                Ok(())
            }
        }
    }

    /// Appends everything that the receiver needs to read the body so far.
    ///
    /// # Errors
    /// See [`Compressor::write`].
    pub fn flush(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        match &mut self.0 {
            Backend::Gzip(gzip) => deflate(gzip, b"", FlushCompress::Sync, out),
            Backend::Brotli(encoder, quality) => {
                let brotli = encoder.get_or_insert_with(|| BrotliEncoder::new(*quality));
                brotli.flush(out)
            }
            Backend::Zstd(zstd) => {
                while with_zstd_output(out, |room| zstd.flush(room))? > 0 {}
                Ok(())
            }
        }
    }

    /// Appends the rest and the end of the body.
    ///
    /// # Errors
    /// See [`Compressor::write`].
    pub fn finish(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        match &mut self.0 {
            Backend::Gzip(gzip) => deflate(gzip, b"", FlushCompress::Finish, out),
            Backend::Brotli(encoder, quality) => {
                encoder.take().unwrap_or_else(|| BrotliEncoder::new(*quality)).finish(out)
            }
            Backend::Zstd(zstd) => {
                while with_zstd_output(out, |room| zstd.finish(room, true))? > 0 {}
                Ok(())
            }
        }
    }

    /// Prepares for another body, whether or not the last one was finished.
    ///
    /// # Errors
    /// If the compressor cannot be reused.
    pub fn reset(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Backend::Gzip(gzip) => gzip.reset(),
            Backend::Brotli(encoder, _) => *encoder = None,
            Backend::Zstd(zstd) => zstd.reinit()?,
        }
        Ok(())
    }
}

impl fmt::Debug for Compressor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Backend::Gzip(_) => "Compressor(gzip)",
            Backend::Brotli(..) => "Compressor(br)",
            Backend::Zstd(_) => "Compressor(zstd)",
        })
    }
}

fn deflate(
    gzip: &mut Compress,
    mut body: &[u8],
    flush: FlushCompress,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    loop {
        out.reserve(OUTPUT_GROWTH_BYTES);
        let before = gzip.total_in();
        gzip.compress_vec(body, out, flush)?;
        body = &body[(gzip.total_in() - before) as usize..];
        // With room left, there is nothing more to write.
        if body.is_empty() && out.len() < out.capacity() {
            return Ok(());
        }
    }
}

/// Lets Zstandard append to `out`. Returns its hint: 0 if there is nothing more to write.
fn with_zstd_output(
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut OutBuffer<'_, Vec<u8>>) -> io::Result<usize>,
) -> io::Result<usize> {
    out.reserve(OUTPUT_GROWTH_BYTES);
    let end = out.len();
    write(&mut OutBuffer::around_pos(out, end))
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn read(coding: ContentCoding, mut coded: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        match coding {
            ContentCoding::Gzip => {
                flate2::read::GzDecoder::new(coded).read_to_end(&mut body).map(drop)
            }
            ContentCoding::Brotli => brotli::BrotliDecompress(&mut coded, &mut body),
            ContentCoding::Zstd => zstd::stream::copy_decode(coded, &mut body),
        }
        .unwrap_or_else(|error| panic!("{coding}: {error}"));
        body
    }

    /// What can be read of a body that has not ended.
    fn read_so_far(coding: ContentCoding, coded: &[u8], max: usize) -> Vec<u8> {
        let mut body = vec![0; max];
        let mut from: Box<dyn Read> = match coding {
            ContentCoding::Gzip => Box::new(flate2::read::GzDecoder::new(coded)),
            ContentCoding::Brotli => Box::new(brotli::Decompressor::new(coded, 4096)),
            ContentCoding::Zstd => Box::new(zstd::stream::Decoder::new(coded).unwrap()),
        };
        from.read_exact(&mut body).unwrap_or_else(|error| panic!("{coding}: {error}"));
        body
    }

    fn settings() -> impl Iterator<Item = (&'static ContentCoding, CompressionLevel)> {
        ContentCoding::ALL
            .iter()
            .flat_map(|coding| CompressionLevel::ALL.iter().map(move |level| (coding, *level)))
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]
        #[test]
        fn output_round_trips(
            pieces in vec((vec(any::<u8>(), 0..300), 0_usize..300, any::<bool>()), 0..12),
        ) {
            for (coding, level) in settings() {
                let mut compressor = Compressor::new(*coding, level).unwrap();
                // Leave a previous body unfinished.
                compressor.write(b"of somebody else", &mut Vec::new()).unwrap();
                for _ in 0..2 {
                    compressor.reset().unwrap();
                    let mut body = Vec::new();
                    let mut out = Vec::new();
                    for (bytes, times, is_pause) in &pieces {
                        let piece = bytes.repeat(*times);
                        compressor.write(&piece, &mut out).unwrap();
                        body.extend(piece);
                        if *is_pause {
                            compressor.flush(&mut out).unwrap();
                            prop_assert_eq!(&read_so_far(*coding, &out, body.len()), &body);
                        }
                    }
                    compressor.finish(&mut out).unwrap();
                    prop_assert_eq!(read(*coding, &out), body);
                }
            }
        }
    }

    #[test]
    fn text_becomes_much_smaller_even_if_it_arrives_in_pieces() {
        let line = |number: u64| {
            format!("{{\"number\":{number},\"square\":{},\"kind\":\"example\"}}\n", number * number)
        };
        let body: String = (0..4_000).map(line).collect();
        for (coding, level) in settings() {
            let mut compressor = Compressor::new(*coding, level).unwrap();
            let mut out = Vec::new();
            for piece in body.as_bytes().chunks(16 << 10) {
                compressor.write(piece, &mut out).unwrap();
                compressor.flush(&mut out).unwrap();
            }
            compressor.finish(&mut out).unwrap();
            assert!(out.len() * 4 < body.len(), "{coding}: {} of {}", out.len(), body.len());
            assert_eq!(read(*coding, &out), body.as_bytes());
        }
    }

    #[test]
    fn smallest_is_no_larger_than_balanced_for_long_texts() {
        let vocabulary =
            "lorem ipsum dolor sit amet consectetur adipiscing elit sed do eiusmod tempor ";
        let vocabulary: Vec<_> = vocabulary.split_inclusive(' ').collect();
        let mut random = evenkeel_types::SplitMix64::new(1);
        let words: String = (0..50_000).map(|_| vocabulary[random.below(12) as usize]).collect();

        let line =
            |_| format!("10.0.0.{} GET /a/{:x} 200\n", random.below(255), random.below(1 << 32));
        let log: String = (0..10_000).map(line).collect();
        let repeated = log[..100_000].repeat(3);

        for (name, text) in [("words", words), ("log", log), ("repeated", repeated)] {
            for &coding in ContentCoding::ALL {
                let length = |level| {
                    let mut compressor = Compressor::new(coding, level).unwrap();
                    let mut out = Vec::new();
                    compressor.write(text.as_bytes(), &mut out).unwrap();
                    compressor.finish(&mut out).unwrap();

                    assert_eq!(read(coding, &out), text.as_bytes());
                    out.len()
                };

                let smallest = length(CompressionLevel::Smallest);
                let balanced = length(CompressionLevel::Balanced);
                assert!(smallest <= balanced, "{coding}, {name}: {smallest} > {balanced}");
            }
        }
    }
}
