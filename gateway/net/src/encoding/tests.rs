use super::*;

fn encode(coding: Coding, plain: &[u8]) -> Bytes {
    let mut out = Vec::new();
    match coding {
        Coding::Identity => out.extend_from_slice(plain),
        Coding::Gzip => {
            let mut writer = flate2::write::GzEncoder::new(&mut out, flate2::Compression::fast());
            writer.write_all(plain).unwrap();
            writer.finish().unwrap();
        }
        Coding::Brotli => {
            let mut writer = brotli::CompressorWriter::new(&mut out, 4096, 4, 20);
            writer.write_all(plain).unwrap();
        }
        Coding::Zstd => out = zstd::stream::encode_all(plain, 1).unwrap(),
    }
    Bytes::from(out)
}

const ALL: [Coding; 4] = [Coding::Identity, Coding::Gzip, Coding::Brotli, Coding::Zstd];

#[test]
fn decodes_what_was_encoded() {
    // Long enough to be measured on the way.
    let plain = b"{\"model\":\"m\"}".repeat(50_000);
    for coding in ALL {
        let body = encode(coding, &plain);
        assert_eq!(coding.decode(&body, 1 << 20).unwrap(), plain, "{coding:?}");
    }
}

#[test]
fn a_bomb_stops_at_the_limit() {
    let plain = vec![b' '; 1 << 20];
    for coding in &ALL[1..] {
        let body = encode(*coding, &plain);
        assert!(body.len() < 20_000);
        assert!(matches!(
            coding.decode(&body, 1000),
            Err(DecodeError::TooLarge { limit: 1000 })
        ));
        assert!(coding.decode(&body, 1 << 20).is_ok(), "exactly full passes");
    }
}

#[test]
fn damage_is_an_error() {
    for coding in &ALL[1..] {
        let body = Bytes::from_static(b"not compressed at all");
        assert!(matches!(
            coding.decode(&body, 1000),
            Err(DecodeError::Damaged { .. })
        ));
    }
}

#[test]
fn a_tap_decodes_piece_by_piece() {
    let plain = b"data: {\"a\":1}\n\n".repeat(40);
    for coding in &ALL[1..] {
        let mut tap = ResponseDecoder::new(*coding).unwrap();
        let mut got = Vec::new();
        for chunk in encode(*coding, &plain).chunks(7) {
            tap.push(chunk, |piece| got.extend_from_slice(piece));
        }
        assert_eq!(got, plain, "{coding:?}");
    }
    assert!(ResponseDecoder::new(Coding::Identity).is_none());
}

#[test]
fn a_small_chunk_may_decode_to_many_pieces() {
    let plain = vec![b'A'; 7 << 20];
    for coding in &ALL[1..] {
        let mut tap = ResponseDecoder::new(*coding).unwrap();
        let mut got = 0;
        tap.push(&encode(*coding, &plain), |piece| got += piece.len());
        assert_eq!((got, tap.is_intact()), (plain.len(), true), "{coding:?}");
    }
    // A bomb ends the copy.
    let mut tap = ResponseDecoder::new(Coding::Zstd).unwrap();
    tap.push(&encode(Coding::Zstd, &vec![0; 80 << 20]), |_| {});
    assert!(!tap.is_intact());
}

#[test]
fn names() {
    assert_eq!(Coding::parse(None), Some(Coding::Identity));
    assert_eq!(Coding::parse(Some(b" GZIP ")), Some(Coding::Gzip));
    assert_eq!(Coding::parse(Some(b"gzip, br")), None);
    assert_eq!(Coding::parse(Some(b"lzma")), None);
}

#[test]
fn little_of_a_bomb_is_kept() {
    // Its beginning hardly shrinks, so its ratio is that of a usual body.
    let noise =
        (0..64_000_u64).flat_map(|it| it.pow(2).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    let mut plain: Vec<u8> = noise.collect();
    plain.resize(4 << 20, b' ');
    for coding in &ALL[1..] {
        let mut held = 0;
        let decoded = coding.decode_while(&encode(*coding, &plain), (4 << 20) - 1, |bytes| {
            held += bytes;
            true
        });
        assert!(matches!(decoded, Err(DecodeError::TooLarge { .. })));
        assert!(held < 1 << 20, "{coding:?}: {held} bytes");
    }
}

#[test]
fn brotli_with_a_large_window_is_refused() {
    let parameters = brotli::enc::BrotliEncoderParams {
        large_window: true,
        lgwin: 25,
        quality: 4,
        ..Default::default()
    };
    let mut body = Vec::new();
    brotli::BrotliCompress(&mut &b"{}"[..], &mut body, &parameters).unwrap();
    let mut plain = Vec::new();
    brotli::BrotliDecompress(&mut &body[..], &mut plain).unwrap();
    assert_eq!(plain, b"{}", "the library accepts it");

    let mut tap = ResponseDecoder::new(Coding::Brotli).unwrap();
    tap.push(&body, |_| {});
    assert!(!tap.is_intact());
    let decoded = Coding::Brotli.decode(&body.into(), 1000);
    assert!(matches!(decoded, Err(DecodeError::Damaged { .. })));
}
