//! Content codings of request and response bodies (RFC 9110, section 8.4).
//!
//! Request bodies are decoded up to a size limit before anything reads them.
//! Responses pass unchanged; a decoded copy goes to the meter.
//!
//! A small body can decode to gigabytes. So once a request body has grown unusually, the rest is decoded and
//! discarded to measure it, and decoded again only if it fits. A body of 10 KiB that would decode to 1 GiB is
//! refused after 128 KiB were kept.

use std::io::{self, Read, Write};

use brotli_decompressor::{BrotliDecoderParameter, Decompressor, DecompressorWriter};
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, HeaderMap, HeaderValue};

/// A body is decoded in steps of this many bytes.
const STEP: u64 = 64 * 1024;

/// Brotli's large-window extension, which is turned off because `br` does not include it (RFC 7932). The
/// library accepts it by default, and would fill up to 1 GiB before returning the first byte.
const LARGE_WINDOW: BrotliDecoderParameter =
    BrotliDecoderParameter::BROTLI_DECODER_PARAM_LARGE_WINDOW;

/// Once a decoded body exceeds this multiple of its encoded size, its full size is measured before more is
/// kept.
const USUAL_RATIO: usize = 8;

/// Once a decoded body exceeds this many bytes, its full size is measured before more is kept.
const UNMEASURED_MAX: usize = 512 * 1024;

/// A coding that the gateway can decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coding {
    Identity,
    Gzip,
    Brotli,
    Zstd,
}

/// Why a body could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The decoded body exceeds the limit.
    #[error("the decoded body is larger than {limit} bytes")]
    TooLarge { limit: u64 },
    /// The caller's memory budget has no room for more of the decoded body.
    #[error("there is no memory for the decoded body")]
    NoMemory,
    /// The body is not valid in its coding.
    #[error("the body is not valid {coding}: {source}")]
    Damaged {
        coding: &'static str,
        source: io::Error,
    },
}

impl Coding {
    /// Returns the coding in a message's `content-encoding` header, or `None` if it is unsupported.
    pub fn of(headers: &HeaderMap) -> Option<Coding> {
        Self::parse(headers.get(CONTENT_ENCODING).map(HeaderValue::as_bytes))
    }

    /// The coding that a `content-encoding` value names; `None` if it is
    /// unknown or names several codings.
    pub fn parse(value: Option<&[u8]>) -> Option<Coding> {
        let Some(name) = value.map(<[u8]>::trim_ascii) else {
            return Some(Coding::Identity);
        };
        let known: [(&[u8], Coding); 6] = [
            (b"", Coding::Identity),
            (b"identity", Coding::Identity),
            (b"gzip", Coding::Gzip),
            (b"x-gzip", Coding::Gzip),
            (b"br", Coding::Brotli),
            (b"zstd", Coding::Zstd),
        ];
        known
            .iter()
            .find(|(text, _)| name.eq_ignore_ascii_case(text))
            .map(|(_, coding)| *coding)
    }

    fn name(self) -> &'static str {
        match self {
            Coding::Identity => "identity",
            Coding::Gzip => "gzip",
            Coding::Brotli => "br",
            Coding::Zstd => "zstd",
        }
    }

    /// Decodes a whole body of at most `limit` decoded bytes.
    pub fn decode(self, body: &Bytes, limit: u64) -> Result<Bytes, DecodeError> {
        self.decode_while(body, limit, |_| true)
    }

    /// Decodes a whole body of at most `limit` decoded bytes. `hold` gets the number of bytes that each step
    /// adds, and stops the decoding by returning false.
    pub fn decode_while(
        self,
        body: &Bytes,
        limit: u64,
        mut hold: impl FnMut(usize) -> bool,
    ) -> Result<Bytes, DecodeError> {
        if self == Coding::Identity {
            return Ok(body.clone());
        }
        let mut reader = self.reader(body)?;
        let mut decoded = Vec::new();
        let mut measure_above = body
            .len()
            .saturating_mul(USUAL_RATIO)
            .clamp(STEP as usize, UNMEASURED_MAX);
        loop {
            let step = (&mut reader).take(STEP).read_to_end(&mut decoded);
            match step.map_err(|source| self.damaged(source))? {
                0 => return Ok(Bytes::from(decoded)),
                _ if decoded.len() as u64 > limit => return Err(DecodeError::TooLarge { limit }),
                added if !hold(added) => return Err(DecodeError::NoMemory),
                _ if decoded.len() > measure_above => {
                    // Measure the rest without keeping it, so that a decompression bomb costs only the
                    // decoder's window.
                    let kept = decoded.len() as u64;
                    if kept + self.skip(&mut reader, (limit - kept).saturating_add(1))? > limit {
                        return Err(DecodeError::TooLarge { limit });
                    }
                    reader = self.reader(body)?;
                    self.skip(&mut reader, kept)?;
                    measure_above = usize::MAX;
                }
                _ => {}
            }
        }
    }

    /// Discards up to `most` decoded bytes, and returns their number.
    fn skip(self, reader: impl Read, most: u64) -> Result<u64, DecodeError> {
        io::copy(&mut reader.take(most), &mut io::sink()).map_err(|source| self.damaged(source))
    }

    fn reader(self, body: &[u8]) -> Result<Box<dyn Read + '_>, DecodeError> {
        Ok(match self {
            Coding::Identity => Box::new(body),
            Coding::Gzip => Box::new(flate2::read::MultiGzDecoder::new(body)),
            Coding::Brotli => {
                let mut reader = Decompressor::new(body, 4096);
                reader.set_parameter(LARGE_WINDOW, 0);
                Box::new(reader)
            }
            Coding::Zstd => {
                let reader = zstd::stream::read::Decoder::new(body);
                Box::new(reader.map_err(|source| self.damaged(source))?)
            }
        })
    }

    fn damaged(self, source: io::Error) -> DecodeError {
        let coding = self.name();
        DecodeError::Damaged { coding, source }
    }
}

/// Decompresses a copy of a response while the original is relayed. After an error, decoding stops, but the
/// response is still relayed.
pub struct ResponseDecoder {
    decoder: Option<Box<dyn Decode>>,
}

trait Decode: Send + Sync {
    /// Passes the decoded chunk to `take`, piece by piece.
    fn push(&mut self, chunk: &[u8], take: &mut dyn FnMut(&[u8])) -> io::Result<()>;
}

/// The maximum decoded bytes of a response that are buffered at a time.
const TAP_PIECE_MAX: usize = 8 * 1024 * 1024;

/// The maximum bytes that one chunk of a response may decode to.
const TAP_CHUNK_MAX: usize = 64 * 1024 * 1024;

/// A decoder that is written to and whose output is drained after each write.
struct Writer<W> {
    inner: W,
    take: fn(&mut W) -> &mut BoundedBuffer,
}

/// Collects what a decoder writes, up to a limit.
#[derive(Default)]
struct BoundedBuffer(Vec<u8>);

impl Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > TAP_PIECE_MAX {
            return Err(io::Error::other("a piece decodes to more than 8 MiB"));
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<W: Write + Send + Sync> Writer<W> {
    /// Passes the decoded bytes to `take` and returns their number.
    fn hand_over(&mut self, take: &mut dyn FnMut(&[u8])) -> usize {
        let piece = &mut (self.take)(&mut self.inner).0;
        let len = piece.len();
        if len > 0 {
            take(piece);
        }
        piece.clear();
        len
    }
}

impl<W: Write + Send + Sync> Decode for Writer<W> {
    fn push(&mut self, chunk: &[u8], take: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let mut rest = chunk;
        let mut decoded = 0;
        while !rest.is_empty() {
            let taken = self.inner.write(rest)?;
            if taken == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            rest = &rest[taken..];
            decoded += self.hand_over(take);
            if decoded > TAP_CHUNK_MAX {
                return Err(io::Error::other("one chunk decodes to more than 64 MiB"));
            }
        }
        self.inner.flush()?;
        self.hand_over(take);
        Ok(())
    }
}

impl ResponseDecoder {
    /// Returns a decoder for `coding`, or `None` for `identity`.
    pub fn new(coding: Coding) -> Option<ResponseDecoder> {
        let decoder: Box<dyn Decode> = match coding {
            Coding::Identity => return None,
            Coding::Gzip => Box::new(Writer {
                inner: flate2::write::MultiGzDecoder::new(BoundedBuffer::default()),
                take: |decoder| decoder.get_mut(),
            }),
            Coding::Brotli => {
                let mut inner = DecompressorWriter::new(BoundedBuffer::default(), 4096);
                inner.set_parameter(LARGE_WINDOW, 0);
                Box::new(Writer {
                    inner,
                    take: |decoder| decoder.get_mut(),
                })
            }
            Coding::Zstd => Box::new(Writer {
                inner: zstd::stream::write::Decoder::new(BoundedBuffer::default()).ok()?,
                take: |decoder| decoder.get_mut(),
            }),
        };
        Some(ResponseDecoder {
            decoder: Some(decoder),
        })
    }

    /// Returns true if everything so far could be decoded.
    pub fn is_intact(&self) -> bool {
        self.decoder.is_some()
    }

    /// Decodes the next chunk and passes it to `take`, in pieces.
    pub fn push(&mut self, chunk: &[u8], mut take: impl FnMut(&[u8])) {
        let Some(decoder) = &mut self.decoder else {
            return;
        };
        if let Err(error) = decoder.push(chunk, &mut take) {
            tracing::debug!(%error, "cannot decompress a response, so its usage is not read");
            self.decoder = None;
        }
    }
}

impl std::fmt::Debug for ResponseDecoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ResponseDecoder").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
