//! Plans and the history as text for people.

use gateway_admin::display::{self, counted};
use gateway_admin::plan::Replay;
use gateway_admin::watch::Watch;
use gateway_entities::apply::{ApplyPlan, ApplyRecord, ChangeAction, EntityChange};

use crate::commands::node::table;
use crate::commands::plan::{Section, change_lines, replay_sections};

pub(crate) fn plan_sections(plan: &ApplyPlan, replay: Option<&Replay>) -> Vec<Section> {
    let actions = [
        (ChangeAction::Create, "create"),
        (ChangeAction::Update, "update"),
        (ChangeAction::Adopt, "take over"),
        (ChangeAction::Remove, "remove"),
    ];
    let mut counts = Vec::new();
    for (action, verb) in actions {
        let count = plan
            .changes
            .iter()
            .filter(|change| change.action == action)
            .count();
        counts.extend((count > 0).then(|| format!("{count} to {verb}")));
    }
    counts.push(format!("{} unchanged", plan.unchanged));
    let total = match plan.changes.len() {
        0 => "No changes".to_owned(),
        count => counted(count as u64, "change"),
    };
    let mut sections = vec![(
        format!("{total} to source {}: {}", plan.source, counts.join(", ")),
        entity_lines(&plan.changes),
    )];
    for (title, lines) in [
        ("Budgets", &plan.budgets),
        ("Kept", &plan.kept),
        ("Not undone", &plan.left),
        ("Warnings", &plan.warnings),
    ] {
        sections.extend((!lines.is_empty()).then(|| (title.to_owned(), lines.clone())));
    }
    sections.extend(replay.into_iter().flat_map(replay_sections));
    sections
}

pub(super) fn entity_lines(changes: &[EntityChange]) -> Vec<String> {
    let mut lines = Vec::new();
    for change in changes {
        let note = change
            .note
            .as_deref()
            .or((change.action == ChangeAction::Adopt).then_some("changes its source"));
        lines.extend(note.map(|note| format!("! {}/{}: {note}", change.kind, change.name)));
        lines.extend(change_lines(&change.fields));
    }
    lines
}

pub(super) fn history_table(records: &[ApplyRecord]) -> String {
    let rows = records.iter().map(|record| {
        let notes = [
            record.undoes.map(|id| format!("rollback of {id}")),
            record.undone_by.map(|id| format!("undone by {id}")),
            (!record.left.is_empty()).then(|| "partial".to_owned()),
            Watch::of(record).map(|watch| watch.summary()),
        ];
        [
            record.id.to_string(),
            display::time(&record.at),
            record.source.clone(),
            record.by.clone(),
            record.created.to_string(),
            record.updated.to_string(),
            record.removed.to_string(),
            Vec::from_iter(notes.into_iter().flatten()).join(", "),
        ]
    });
    table(
        [
            "ID",
            "TIME (UTC)",
            "SOURCE",
            "BY",
            "CREATED",
            "UPDATED",
            "REMOVED",
            "NOTE",
        ],
        rows,
    )
}
