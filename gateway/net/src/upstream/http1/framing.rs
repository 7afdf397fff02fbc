//! Finds the data and the end of a body, however it is cut into reads. No I/O.

use bytes::{Buf, Bytes};

use super::Http1Error;

/// Most bytes between two pieces of data: a size with its extensions, or all trailers.
const OVERHEAD_MAX: usize = 16 * 1024;

const LINE_END: &[u8] = b"\r\n";

/// Where a body ends.
#[derive(Debug)]
pub(super) enum Framing {
    /// After so many more bytes.
    Length(u64),
    Chunked(ChunkDecoder),
    UntilClose,
}

/// Decodes the chunked transfer coding (RFC 9112, section 7.1). Trailers are dropped.
#[derive(Debug, Default)]
pub(super) struct ChunkDecoder {
    next: ChunkPart,
    /// The current line so far.
    line: Vec<u8>,
    /// Bytes since the last data.
    overhead: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ChunkPart {
    #[default]
    Size,
    Data(u64),
    DataEnd,
    Trailer,
    End,
}

impl Framing {
    pub(super) fn chunked() -> Self {
        Framing::Chunked(ChunkDecoder::default())
    }

    /// Returns true if the body has ended.
    pub(super) fn is_complete(&self) -> bool {
        match self {
            Framing::Length(left) => *left == 0,
            Framing::Chunked(decoder) => decoder.next == ChunkPart::End,
            Framing::UntilClose => false,
        }
    }

    /// Removes what belongs to the body from `input`. Returns its data in one piece, and the error
    /// that follows the data.
    pub(super) fn decode(&mut self, input: &mut Bytes) -> (Bytes, Option<Http1Error>) {
        match self {
            Framing::Length(left) => (input.split_to(take_up_to(left, input.len())), None),
            Framing::Chunked(decoder) => {
                let mut data = Vec::with_capacity(input.len());
                let error = decoder.decode(input, &mut data).err();
                (data.into(), error)
            }
            Framing::UntilClose => (std::mem::take(input), None),
        }
    }
}

impl ChunkDecoder {
    fn decode(&mut self, input: &mut Bytes, data: &mut Vec<u8>) -> Result<(), Http1Error> {
        while !input.is_empty() && self.next != ChunkPart::End {
            let taken = match &mut self.next {
                ChunkPart::Data(left) => {
                    let taken = take_up_to(left, input.len());
                    data.extend_from_slice(&input[..taken]);
                    if *left == 0 {
                        (self.next, self.overhead) = (ChunkPart::DataEnd, 0);
                    }
                    taken
                }
                _ => self.read_line(input)?,
            };
            input.advance(taken);
        }
        Ok(())
    }

    /// Reads up to the end of a line. Returns the number of bytes.
    fn read_line(&mut self, input: &[u8]) -> Result<usize, Http1Error> {
        let end = input.iter().position(|byte| *byte == b'\n');
        let taken = end.map_or(input.len(), |end| end + 1);
        self.overhead += taken;
        if self.overhead > OVERHEAD_MAX {
            return Err(Http1Error::Invalid(
                "chunk extensions or trailers are larger than 16 KiB",
            ));
        }
        self.line.extend_from_slice(&input[..taken]);
        if end.is_some() {
            self.next = self
                .after_line()
                .ok_or(Http1Error::Invalid("invalid chunk"))?;
            self.line.clear();
        }
        Ok(taken)
    }

    fn after_line(&self) -> Option<ChunkPart> {
        match (self.next, self.line.strip_suffix(LINE_END)?) {
            (ChunkPart::Size, [first, ..]) if first.is_ascii_hexdigit() => {
                match httparse::parse_chunk_size(&self.line).ok()? {
                    httparse::Status::Complete((_, 0)) => Some(ChunkPart::Trailer),
                    httparse::Status::Complete((_, size)) => Some(ChunkPart::Data(size)),
                    httparse::Status::Partial => None,
                }
            }
            (ChunkPart::DataEnd, []) => Some(ChunkPart::Size),
            (ChunkPart::Trailer, []) => Some(ChunkPart::End),
            (ChunkPart::Trailer, _) => Some(ChunkPart::Trailer),
            _ => None,
        }
    }
}

/// Subtracts at most `available` from `left`, and returns how much.
fn take_up_to(left: &mut u64, available: usize) -> usize {
    let taken = usize::try_from(*left).map_or(available, |left| left.min(available));
    *left -= taken as u64;
    taken
}
