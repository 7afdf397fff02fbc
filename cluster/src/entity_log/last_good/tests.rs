//! The file after crashes, damage and growth.

use cluster_store::testing::change;
use proptest::prelude::*;

use super::*;

fn entity(name: &str, revision: u64, body: Option<&str>) -> Entity {
    Entity {
        kind: "team".to_owned(),
        name: name.to_owned(),
        revision,
        body: body.map(Into::into),
        changed_at: policy::Timestamp(revision * 1_000),
    }
}

/// Returns the contents of a file with these lines.
fn folded(lines: &[LastGoodLine]) -> LastGoodContents {
    let mut contents = LastGoodContents::default();
    lines.iter().cloned().for_each(|line| contents.take(line));
    contents
}

fn some_lines() -> Vec<LastGoodLine> {
    vec![
        LastGoodLine::Entity(entity("a", 1, Some("{\"x\": \"é\\n\"}"))),
        LastGoodLine::Seen { revision: 1 },
        LastGoodLine::Pending {
            hash: "00ff".to_owned(),
            change: change("k"),
        },
        LastGoodLine::Entity(entity("a", 2, None)),
        LastGoodLine::Entity(entity("b", 2, Some("{ }\n"))),
        LastGoodLine::Brought {
            hash: "00ff".to_owned(),
        },
        LastGoodLine::Pending {
            hash: "11ff".to_owned(),
            change: change("l"),
        },
        LastGoodLine::Seen { revision: 2 },
    ]
}

#[test]
fn what_was_appended_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let file = LastGoodFile::new(dir.path());
    assert_eq!(file.read().unwrap(), LastGoodContents::default());
    for lines in some_lines().chunks(3) {
        file.append(lines).unwrap();
    }
    let contents = LastGoodFile::new(dir.path()).read().unwrap();
    assert_eq!(contents, folded(&some_lines()));
    assert_eq!((contents.seen, contents.damaged), (2, 0));
    let bodies: Vec<_> = contents
        .entities
        .values()
        .map(|e| e.body.as_deref())
        .collect();
    assert_eq!(bodies, [None, Some("{ }\n")]);
    assert!(contents.pending.keys().eq(["11ff"]));
    assert_eq!(file.pending().unwrap(), contents.pending);
}

#[test]
fn an_older_line_does_not_undo_a_newer_one() {
    let dir = tempfile::tempdir().unwrap();
    // As if two processes shared the folder.
    let [old, new] = [(); 2].map(|()| LastGoodFile::new(dir.path()));
    new.append(&[
        LastGoodLine::Entity(entity("a", 5, None)),
        LastGoodLine::Seen { revision: 5 },
    ])
    .unwrap();
    old.append(&[
        LastGoodLine::Entity(entity("a", 4, Some("{}"))),
        LastGoodLine::Seen { revision: 4 },
    ])
    .unwrap();
    let contents = new.read().unwrap();
    assert_eq!(contents.seen, 5);
    let entities: Vec<_> = contents.entities.into_values().collect();
    assert_eq!(entities, [entity("a", 5, None)]);
}

#[test]
fn a_file_cut_anywhere_gives_a_prefix_and_grows_on() {
    let dir = tempfile::tempdir().unwrap();
    let file = LastGoodFile::new(dir.path());
    let lines = some_lines();
    file.append(&lines).unwrap();
    let path = LastGoodFile::file(dir.path());
    let whole = std::fs::read(&path).unwrap();
    let more = LastGoodLine::Entity(entity("z", 9, Some("9")));
    for cut in 0..=whole.len() {
        std::fs::write(&path, &whole[..cut]).unwrap();
        let complete = whole[..cut].iter().filter(|byte| **byte == b'\n').count();
        let torn = cut > 0 && whole[cut - 1] != b'\n';
        let mut expected = folded(&lines[..complete]);
        expected.damaged = u64::from(torn);
        assert_eq!(file.read().unwrap(), expected, "cut at {cut}");

        file.append(std::slice::from_ref(&more)).unwrap();
        expected.take(more.clone());
        expected.damaged = 0;
        assert_eq!(file.read().unwrap(), expected, "appended after {cut}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_bytes_are_read_without_harm(
        flips in prop::collection::vec((0_usize..4_000, 1_u8..), 0..6),
        noise in prop::collection::vec(any::<u8>(), 0..200),
        at in 0_usize..4_000,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let file = LastGoodFile::new(dir.path());
        let lines = some_lines();
        file.append(&lines).unwrap();
        let path = LastGoodFile::file(dir.path());
        let mut bytes = std::fs::read(&path).unwrap();
        for (at, flip) in flips {
            let at = at % bytes.len();
            bytes[at] ^= flip;
        }
        let at = at % (bytes.len() + 1);
        bytes.splice(at..at, noise);
        std::fs::write(&path, &bytes).unwrap();
        let contents = file.read().unwrap();
        for entity in contents.entities.values() {
            prop_assert!(lines.contains(&LastGoodLine::Entity(entity.clone())));
        }
        prop_assert!(contents.seen <= 2);
        file.append(&[LastGoodLine::Seen { revision: 7 }]).unwrap();
        prop_assert_eq!(file.read().unwrap().seen, 7);
    }
}

#[test]
fn what_is_out_of_date_is_left_out_when_it_is_most() {
    let dir = tempfile::tempdir().unwrap();
    let file = LastGoodFile::new(dir.path());
    file.append(&[LastGoodLine::Pending {
        hash: "aa".to_owned(),
        change: change("k"),
    }])
    .unwrap();
    let path = LastGoodFile::file(dir.path());
    let mut longest = 0;
    for first in (1..5_000_u64).step_by(100) {
        let lines = (first..first + 100).flat_map(|revision| {
            let name = (revision % 10).to_string();
            let entity = entity(&name, revision, Some("{}"));
            [
                LastGoodLine::Entity(entity),
                LastGoodLine::Seen { revision },
            ]
        });
        file.append(&lines.collect::<Vec<_>>()).unwrap();
        longest = longest.max(std::fs::metadata(&path).unwrap().len());
    }
    assert!(longest < 300_000, "{longest} bytes");
    let contents = file.read().unwrap();
    assert_eq!((contents.seen, contents.entities.len()), (5_000, 10));
    assert!(contents.pending.contains_key("aa"));
    assert!(!dir.path().join(ASIDE).exists());
}

#[test]
fn a_replacement_keeps_what_waits_for_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let file = LastGoodFile::new(dir.path());
    file.append(&some_lines()).unwrap();
    // Left by a crash during the last rewrite.
    std::fs::write(dir.path().join(ASIDE), "half a li").unwrap();
    let now = [entity("c", 7, Some("{}")), entity("d", 8, None)];
    file.replace(&now, 9).unwrap();
    let contents = file.read().unwrap();
    assert!(contents.entities.into_values().eq(now));
    assert_eq!((contents.seen, contents.damaged), (9, 0));
    assert!(contents.pending.keys().eq(["11ff"]));
}

#[test]
fn nobody_else_may_read_it() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let file = LastGoodFile::new(dir.path());
    let mode = || {
        let file = std::fs::metadata(LastGoodFile::file(dir.path())).unwrap();
        file.permissions().mode() & 0o777
    };
    file.append(&[LastGoodLine::Seen { revision: 1 }]).unwrap();
    assert_eq!(mode(), 0o600);
    file.replace(&[], 1).unwrap();
    assert_eq!(mode(), 0o600);
}

#[test]
fn a_line_too_long_to_be_read_is_not_written() {
    let dir = tempfile::tempdir().unwrap();
    let file = LastGoodFile::new(dir.path());
    let body = "x".repeat(LINE_BYTES as usize);
    let refused = file.append(&[LastGoodLine::Entity(entity("a", 1, Some(&body)))]);
    assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    assert_eq!(file.read().unwrap(), LastGoodContents::default());
}

#[test]
fn a_change_that_was_cut_short_has_no_effect() {
    let change = |name, revision| {
        [
            LastGoodLine::Begin {},
            LastGoodLine::Entity(entity(name, revision, Some("{}"))),
            LastGoodLine::Entity(entity("shared", revision, Some("{}"))),
            LastGoodLine::Commit {},
        ]
    };
    for cut in 0..4 {
        let dir = tempfile::tempdir().unwrap();
        let file = LastGoodFile::new(dir.path());
        file.append(&change("torn", 1)[..cut]).unwrap();
        assert!(file.read().unwrap().entities.is_empty());
        file.append(&change("whole", 2)).unwrap();
        let entities = file.read().unwrap().entities.into_values();
        assert!(entities.map(|entity| entity.name).eq(["shared", "whole"]));
    }
}

#[test]
fn lines_keep_their_format() {
    for json in [
        r#"{"entity":{"kind":"team","name":"a","revision":2,"changed_at_ms":1,"body":"{}"}}"#,
        r#"{"seen":{"revision":2}}"#,
        r#"{"pending":{"hash":"ab","at_ms":1,"actor":"ops","peer":"","action":"revoke","kind":"virtual_key","name":"k","before":"{}","after":null}}"#,
        r#"{"brought":{"hash":"ab"}}"#,
        r#"{"begin":{}}"#,
        r#"{"commit":{}}"#,
    ] {
        let line: LastGoodLine = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&line).unwrap(), json);
    }
}
