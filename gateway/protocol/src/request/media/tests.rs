use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};

use super::*;

fn part(name: &[u8], content: &[u8]) -> Vec<u8> {
    let size = u32::try_from(content.len() + 8).unwrap();
    [&size.to_be_bytes(), name, content].concat()
}

/// Ten seconds, with the header behind the samples.
fn mp4(handler: &[u8]) -> Vec<u8> {
    let times = [0, 0, 0, 1_000_u32, 10_000].map(u32::to_be_bytes).concat();
    let header = [
        part(b"mvhd", &times),
        part(b"hdlr", &[&[0; 8], handler].concat()),
    ];
    let parts = [
        part(b"ftyp", b"isom\0\0\0\0"),
        part(b"mdat", &vec![0xfb; 1_000_000]),
        part(b"moov", &header.concat()),
    ];
    parts.concat()
}

fn padded(head: &[u8], tail: &[u8]) -> Vec<u8> {
    [head, &vec![0xfb; 1_000_000], tail].concat()
}

#[test]
fn files_count_by_their_kind() {
    let tree = b"1 0 obj<</Type/Catalog/Pages 2 0 R>>endobj 2 0 obj<</Count 3/Type/Pages>>endobj \
                 3 0 obj<</Type/Outlines/Count 90>>endobj";
    let linear = b"%PDF-1.7\n1 0 obj<</Linearized 1/L 9/N 240/T 7>>endobj";
    for (name, file, expected) in [
        ("video", mp4(b"vide"), Some([0, 0, 10, 0])),
        ("audio in MP4", mp4(b"soun"), Some([0, 10, 0, 0])),
        ("AVI", padded(b"RIFF\0\0\0\0AVI ", b""), Some([0, 0, 9, 0])),
        ("AMR", padded(b"#!AMR\n", b""), Some([0, 251, 0, 0])),
        ("scan", padded(b"%PDF-1.4", tree), Some([0, 0, 0, 3])),
        ("linearized", padded(linear, b""), Some([0, 0, 0, 240])),
        ("compressed", padded(b"%PDF-1.7", b""), Some([0, 0, 0, 16])),
        (
            "workbook",
            padded(b"PK\x03\x04\x14\0", b""),
            Some([0, 0, 0, 16]),
        ),
        ("TIFF", padded(b"II*\0", b""), Some([6_400, 0, 0, 0])),
        ("text", b"BMW sells cars. ".repeat(999), None),
        (
            "UTF-16",
            [&b"\xff\xfe"[..], &b"a\0".repeat(999)].concat(),
            None,
        ),
    ] {
        let standard = STANDARD.encode(&file);
        let escaped = format!("data:x/y;base64,{}", standard.replace('/', r"\/"));
        for encoded in [standard, escaped, URL_SAFE.encode(&file)] {
            let found = measure(encoded.as_bytes()).map(|InlineFile { prompt_bytes, size }| {
                [
                    prompt_bytes,
                    size.audio_seconds,
                    size.video_seconds,
                    size.pages,
                ]
            });
            // Escapes make a file look a little larger.
            let is_guess =
                encoded.contains('\\') && matches!(name, "AVI" | "compressed" | "workbook");
            assert!(
                found == expected || is_guess && found > expected,
                "{name}: {found:?}"
            );
        }
    }
}
