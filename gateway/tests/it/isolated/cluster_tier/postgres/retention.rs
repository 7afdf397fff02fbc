//! Retention beside a node of an earlier version.

use serde_json::json;

use crate::isolated::harness::database::SharedPostgres;
use crate::retention::History;

#[test]
fn the_purge_of_an_earlier_version_keeps_the_sums_and_is_noted() {
    let history = History::start(&SharedPostgres);
    history.add(20, 2);
    history.execute("DELETE FROM usage_record; DELETE FROM usage_summary");
    assert_eq!(history.report("group_by=key"), json!([2, null]));
    assert_eq!(history.report("every=12h&group_by=model"), json!([2, null]));
    assert_eq!(
        history.report("every=12h&group_by=key"),
        json!([0, "records_removed"])
    );
}
