use cluster_core::cell::GRACE_MS;

use super::*;

const NOW: Timestamp = Timestamp(1_800_000_000_000);

fn run(boot: u64) -> Origin {
    let node = NodeKey(0x2a);
    Origin { node, boot }
}

fn cell(name: &str, ver: u64) -> WireCell {
    WireCell {
        counter: name.into(),
        epoch: 7,
        ver,
        used: 0,
        held: ver * 10,
        expires_at: Timestamp(NOW.0 + 1_000),
    }
}

fn start(folder: &Path, boot: u64) -> (CellLog, Vec<(Origin, WireCell)>) {
    let mut log = CellLog::new(folder, run(boot));
    let cells = log.load().unwrap();
    (log, cells)
}

fn append(log: &mut CellLog, cells: &[WireCell], now: Timestamp) -> io::Result<()> {
    let cells: Vec<_> = cells.iter().map(|cell| (log.me, cell.clone())).collect();
    log.append(&cells, now)
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn each_start_reads_the_newest_cells_of_all_earlier_ones() {
    let dir = tempfile::tempdir().unwrap();
    let (mut first, cells) = start(dir.path(), 1);
    assert_eq!(cells, []);
    append(&mut first, &[cell("a", 1), cell("b", 2)], NOW).unwrap();
    append(&mut first, &[cell("a", 4)], NOW).unwrap();
    append(&mut first, &[cell("a", 3)], NOW).unwrap();
    let (mut second, _) = start(dir.path(), 2);
    append(&mut second, &[cell("a", 1)], NOW).unwrap();
    assert_eq!(files(dir.path()), [dir.path().join("cluster-2.log")]);
    let expected = [
        (run(1), cell("a", 4)),
        (run(1), cell("b", 2)),
        (run(2), cell("a", 1)),
    ];
    assert_eq!(start(dir.path(), 3).1, expected);
}

#[test]
fn a_torn_line_leaves_the_state_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = start(dir.path(), 1);
    append(&mut log, &[cell("a", 1)], NOW).unwrap();
    append(&mut log, &[cell("a", 2)], NOW).unwrap();
    let file = log.file.as_ref().unwrap();
    file.set_len(file.metadata().unwrap().len() - 5).unwrap();
    assert_eq!(start(dir.path(), 2).1, [(run(1), cell("a", 1))]);
}

#[test]
fn cells_of_a_failed_write_are_written_with_the_next_one() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("missing");
    let mut log = CellLog::new(&folder, run(1));
    assert!(append(&mut log, &[cell("a", 1)], NOW).is_err());
    std::fs::create_dir(&folder).unwrap();
    log.append(&[], NOW).unwrap();
    assert_eq!(start(&folder, 2).1, [(run(1), cell("a", 1))]);
}

#[test]
fn a_long_log_is_compacted_to_the_cells_that_have_not_expired() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = start(dir.path(), 1);
    append(&mut log, &[cell("expired", 1)], NOW).unwrap();
    let later = Timestamp(NOW.0 + 1_000 + GRACE_MS);
    let lasting = |ver| WireCell {
        expires_at: Timestamp::NEVER,
        ..cell("a", ver)
    };
    let many: Vec<WireCell> = (2..).take(SHORT + 1).map(lasting).collect();
    append(&mut log, &many, later).unwrap();
    let text = std::fs::read_to_string(&files(dir.path())[0]).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
    let newest = many.last().cloned().unwrap();
    assert_eq!(start(dir.path(), 2).1, [(run(1), newest)]);
}

#[test]
fn a_fold_replaces_cells_by_their_total_in_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let used = |used| WireCell {
        used,
        ..cell("a", 0)
    };
    let mut log = CellLog::new(dir.path(), run(30));
    log.append(&[(run(10), used(3)), (run(20), used(4))], NOW)
        .unwrap();
    let mut expected = vec![(cluster_core::fold::TOTALS, used(3))];
    expected.extend(Folded::from_entries([run(10)]).markers());
    log.append(&expected, NOW).unwrap();
    expected.insert(1, (run(20), used(4)));
    assert_eq!(CellLog::new(dir.path(), run(40)).load().unwrap(), expected);
}

#[test]
fn sums_survive_a_restart_in_lines_that_are_no_cells() {
    let dir = tempfile::tempdir().unwrap();
    let sum = |used| WireCell {
        used,
        ..cell("a", 0)
    };
    let marker = cluster_core::sums::marker(run(7));
    let (mut log, _) = start(dir.path(), 8);
    log.append(&[marker.clone(), (SUMS, sum(9))], NOW).unwrap();
    log.append(&[(SUMS, sum(4))], NOW).unwrap();
    let text = std::fs::read(&files(dir.path())[0]).unwrap();
    let mut cells = text.split(|byte| *byte == b'\n').filter_map(decode);
    assert!(cells.all(|cell| cell == marker), "version 0.6 reads no sum");
    assert_eq!(start(dir.path(), 9).1, [marker, (SUMS, sum(9))]);
}
