//! Decodes compressed archives. As in tar, the content decides, because extensions are often wrong.

use std::io::{self, BufRead, ErrorKind, Read};

use bzip2::bufread::BzDecoder;
use flate2::bufread::GzDecoder;
use lzma_rust2::{LzipReader, LzmaReader, XzReader};
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use super::{invalid, unsupported};

/// Memory limit of the xz and lzma decoders. `xz -9` needs 65 MB. The window of zstd is limited to
/// 128 MiB by its library, and that of lzip to 512 MiB by its format.
const LZMA_KILOBYTES_MAX: u32 = 256 << 10;

/// Returns the decoder for an input that begins with `start`, or the input if it is not compressed.
pub(super) fn decompress<'a>(
    start: &[u8],
    input: impl BufRead + 'a,
) -> io::Result<Box<dyn Read + 'a>> {
    let refuse = |name: &str, program: &str| {
        Err(unsupported(format!(
            "the compression {name} is not supported; decompress the archive with `{program} -dc`"
        )))
    };
    let (name, decoder): (_, Box<dyn Read + 'a>) = match start {
        [0x1f, 0x8b, ..] => ("gzip", Box::new(gunzip(input))),
        [b'B', b'Z', b'h', ..] => {
            ("bzip2", Box::new(Members::new(input, BzDecoder::new, BzDecoder::into_inner)))
        }
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => {
            ("xz", Box::new(XzReader::new_mem_limit(input, true, LZMA_KILOBYTES_MAX)))
        }
        // pzstd starts with a skippable frame.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            ("zstd", Box::new(Zstd { input, frame: FrameDecoder::new() }))
        }
        [b'L', b'Z', b'I', b'P', ..] => ("lzip", Box::new(Lzip(LzipReader::new(input)))),
        [0x5d, 0, 0, ..] => {
            let decoder = LzmaReader::new_mem_limit(input, LZMA_KILOBYTES_MAX, None);
            ("lzma", Box::new(decoder.map_err(|error| explain("lzma", error))?))
        }
        [0x04, 0x22, 0x4d, 0x18, ..] | [0x02, 0x21, 0x4c, 0x18, ..] => return refuse("lz4", "lz4"),
        [0x89, b'L', b'Z', b'O', ..] => return refuse("lzo", "lzop"),
        [0x1f, 0x9d, ..] => return refuse("LZW (.Z)", "gzip"),
        _ => return Ok(Box::new(input)),
    };
    Ok(Box::new(Named { name, decoder }))
}

/// Returns the decoder for a gzip file.
pub(crate) fn gunzip(input: impl BufRead) -> impl Read {
    Members::new(input, GzDecoder::new, GzDecoder::into_inner)
}

/// A decoder whose errors name the compression.
struct Named<D> {
    name: &'static str,
    decoder: D,
}

impl<D: Read> Read for Named<D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.decoder.read(buffer).map_err(|error| explain(self.name, error))
    }
}

fn explain(name: &str, error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::ConnectionAborted | ErrorKind::TimedOut | ErrorKind::Interrupted => error,
        ErrorKind::UnexpectedEof => invalid(format!("the {name} stream is truncated")),
        _ => invalid(format!("cannot decode the {name} stream: {error}")),
    }
}

/// Returns whether another stream follows, and not the zeros with which bsdtar pads its output.
fn has_more(input: &mut impl BufRead) -> io::Result<bool> {
    Ok(input.fill_buf()?.first().is_some_and(|byte| *byte != 0))
}

/// Decodes concatenated gzip or bzip2 streams. The libraries' decoders for those refuse padding.
struct Members<R, D> {
    decoder: Option<D>,
    start: fn(R) -> D,
    finish: fn(D) -> R,
}

impl<R, D> Members<R, D> {
    fn new(input: R, start: fn(R) -> D, finish: fn(D) -> R) -> Self {
        Self { decoder: Some(start(input)), start, finish }
    }
}

impl<R: BufRead, D: Read> Read for Members<R, D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder {
            let count = decoder.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            if let Some(mut input) = self.decoder.take().map(self.finish)
                && has_more(&mut input)?
            {
                self.decoder = Some((self.start)(input));
            }
        }
        Ok(0)
    }
}

/// Ignores padding after the last verified member, as lzip does. The library takes it for another
/// member, and tells that from damage only in its message.
struct Lzip<R>(LzipReader<R>);

impl<R: Read> Read for Lzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer) {
            Err(error) if error.to_string() == "invalid LZIP magic bytes" => Ok(0),
            read => read,
        }
    }
}

/// Decodes a sequence of zstd frames. The library's reader stops after one, and ignores checksums.
struct Zstd<R> {
    input: R,
    frame: FrameDecoder,
}

impl<R: BufRead> Zstd<R> {
    /// Verifies the frame that has been read, and starts the next. Returns false at the end.
    fn next_frame(&mut self) -> io::Result<bool> {
        let stored = self.frame.get_checksum_from_data();
        if stored.is_some() && stored != self.frame.get_calculated_checksum() {
            return Err(invalid("wrong checksum"));
        }
        while has_more(&mut self.input)? {
            match self.frame.reset(&mut self.input) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => io::copy(&mut (&mut self.input).take(length.into()), &mut io::sink())?,
                Err(error) => return Err(self.failure(&error)),
            };
        }
        Ok(false)
    }

    fn failure(&mut self, error: &FrameDecoderError) -> io::Error {
        if self.input.fill_buf().is_ok_and(<[u8]>::is_empty) {
            return ErrorKind::UnexpectedEof.into();
        }
        invalid(error)
    }
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.frame.is_finished() {
                let amount = BlockDecodingStrategy::UptoBlocks(1);
                let decoded = self.frame.decode_blocks(&mut self.input, amount);
                decoded.map_err(|error| self.failure(&error))?;
            } else if !self.next_frame()? {
                return Ok(0);
            }
        }
        self.frame.read(buffer)
    }
}
