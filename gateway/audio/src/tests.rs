use proptest::prelude::*;

use super::*;

fn filled(head: &[u8], len: usize) -> Vec<u8> {
    let mut file = head.to_vec();
    file.resize(len, 0);
    file
}

#[test]
fn heads_tell_the_length() {
    let mut wav = b"RIFF\0\0\0\0WAVEfmt \x10\0\0\0\x01\0\x01\0".to_vec();
    wav.extend(16_000_u32.to_le_bytes());
    wav.extend(32_000_u32.to_le_bytes());
    let mut flac = b"fLaC\0\0\0\x22".to_vec();
    flac.resize(18, 0);
    flac.extend(((44_100_u64 << 44) | 441_000).to_be_bytes());
    let mut mp4 = b"\0\0\0\x0cftypM4A \0\0\0\x24moov\0\0\0\x1cmvhd".to_vec();
    mp4.extend([0; 12]);
    mp4.extend(1_000_u32.to_be_bytes());
    mp4.extend(30_500_u32.to_be_bytes());
    // Frames with 128 kbit/s at 48 kHz after an empty tag, of which only the first ones are intact.
    let frames = filled(b"\xff\xfb\x94\x64", 384).repeat(5);
    let mp3 = [b"ID3\x04\0\0\0\0\0\0", &frames[..]].concat();
    let track = [b"\0\0\0\x1cmdhd", &[0; 12][..], b"\0\0\0\x0a\0\0\0\x64"];
    let piece = [&mp4[..], &track.concat()].concat();
    let with_data = [&wav[..], b"\x02\0\x10\0data"].concat();
    let large = [b"RF64", &with_data[4..]].concat();
    for (file, expected) in [
        (filled(&piece, 200_000), 10),
        (filled(&with_data, 320_044), 10),
        (filled(&large, 320_044), 10),
        (filled(&wav, 320_044), 11),
        (filled(&flac, 400_000), 10),
        (filled(&mp4, 200_000), 31),
        (filled(&mp3, 160_000), 10),
        (filled(b"OggS", 40_000), 10),
        (filled(&flac, 300), 3),
        (Vec::new(), 1),
    ] {
        assert_eq!(seconds(&file), expected, "{:?}", &file[..file.len().min(4)]);
    }
}

/// Twenty seconds each, written by FFmpeg. All but `finished` went to a pipe, as from a recorder,
/// so their heads have no length. `live.mp3` has a variable bit rate.
const RECORDINGS: [(&str, &[u8]); 10] = [
    ("live.mp3", include_bytes!("recordings/live.mp3")),
    ("live.mp2", include_bytes!("recordings/live.mp2")),
    ("live.aac", include_bytes!("recordings/live.aac")),
    ("live.webm", include_bytes!("recordings/live.webm")),
    ("finished.webm", include_bytes!("recordings/finished.webm")),
    ("fragments.mp4", include_bytes!("recordings/fragments.mp4")),
    ("video.mp4", include_bytes!("recordings/video.mp4")),
    ("finished.mp4", include_bytes!("recordings/finished.mp4")),
    ("live.flac", include_bytes!("recordings/live.flac")),
    ("live.ogg", include_bytes!("recordings/live.ogg")),
];

#[test]
fn recordings_have_their_length() {
    for (name, file) in RECORDINGS {
        let found = seconds(file);
        assert!((20..=21).contains(&found), "{name}: {found}");
    }
}

proptest! {
    #[test]
    fn a_damaged_recording_has_a_length(
        which in 0..RECORDINGS.len(),
        end in any::<prop::sample::Index>(),
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..20),
    ) {
        let mut file = RECORDINGS[which].1.to_vec();
        file.truncate(end.index(file.len()) + 1);
        for (at, byte) in changes {
            let at = at.index(file.len().min(1_000));
            file[at] = byte;
        }
        prop_assert!((1..=file.len() as u64 / 100 + 1).contains(&seconds(&file)));
    }

    #[test]
    fn any_file_has_a_length(kind in 0..5_usize, rest in prop::collection::vec(any::<u8>(), 0..80)) {
        let heads: [&[u8]; 5] = [b"RIFF0000WAVEfmt ", b"fLaC", b"0000ftypmvhd", b"ID3", b"\xff\xfb"];
        prop_assert!(seconds(&[heads[kind], &rest].concat()) >= 1);
    }
}

fn recording(name: &str) -> &'static [u8] {
    RECORDINGS.iter().find(|it| it.0 == name).unwrap().1
}

#[test]
fn joined_recordings_have_the_length_of_all_parts() {
    for name in [
        "live.webm",
        "live.ogg",
        "live.flac",
        "fragments.mp4",
        "live.mp3",
        "live.aac",
    ] {
        let found = seconds(&recording(name).repeat(3));
        assert!((59..=61).contains(&found), "{name}: {found}");
    }
}

#[test]
fn a_piece_of_a_recording_has_its_own_length() {
    // What begins a cluster, a page or a frame, and how many of them belong to the head.
    for (name, mark, in_head) in [
        ("live.webm", &b"\x1f\x43\xb6\x75"[..], 0),
        ("live.ogg", b"OggS", 2),
        ("live.flac", b"\xff\xf8", 0),
    ] {
        let file = recording(name);
        let marks: Vec<usize> = memchr::memmem::find_iter(file, mark).collect();
        let (head, last_quarter) = (&file[..marks[in_head]], &file[marks[marks.len() * 3 / 4]..]);
        let expected = 20 * last_quarter.len() / (file.len() - head.len());
        let found = seconds(&[head, last_quarter].concat());
        assert!(found.abs_diff(expected as u64) <= 2, "{name}: {found}");
    }
}

#[test]
fn frames_are_found_in_a_file_that_was_cut_anywhere() {
    let file = recording("live.aac");
    let found = seconds(&file[file.len() / 2 + 3..]);
    assert!((10..=11).contains(&found), "{found}");
}
