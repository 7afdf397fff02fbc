//! Erases an end user. A pseudonym takes over the usage, so that all totals stay.

use policy::{CounterId, ScopeKind};
use serde_json::Value;

use super::content::ContentStore;
use super::statement::Statement;
use super::summary::SUMMARY_TABLES;
use crate::StoreError;

impl ContentStore {
    /// Returns the number of usage records that were changed. It takes many short transactions; after
    /// a failure, another call does the rest. The pseudonym must be new.
    pub fn erase_user(&self, user: &str, pseudonym: &str) -> Result<u64, StoreError> {
        let store = self.0.sql()?;
        self.erase("user_name = ", user)?;
        store.execute(
            Statement::new("DELETE FROM refused_request WHERE user_name = ").push_text(user),
        )?;

        let [old, new] = [user, pseudonym].map(|name| CounterId::prefix(ScopeKind::User, name));
        let in_json = |prefix: &str| {
            Value::from(prefix)
                .to_string()
                .trim_end_matches('"')
                .to_owned()
        };
        let mut select = Statement::new("SELECT request_id FROM usage_record WHERE user_name = ");
        select.push_text(user).push(" LIMIT 1000");
        let mut records = 0;
        while let ids @ [_, ..] = &store.texts(&select)?[..] {
            let mut update = Statement::new("UPDATE usage_record SET user_name = ");
            update.push_text(pseudonym);
            for column in [
                ", charges = replace(charges, ",
                ", details = replace(details, ",
            ] {
                update
                    .push(column)
                    .push_text(&in_json(&old))
                    .push(", ")
                    .push_text(&in_json(&new))
                    .push(")");
            }
            store.execute(
                update
                    .push(" WHERE request_id IN ")
                    .push_list(ids.iter().map(String::as_str)),
            )?;
            records += ids.len() as u64;
        }
        for table in SUMMARY_TABLES {
            let mut update = Statement::new("UPDATE ");
            update
                .push(table)
                .push(" SET user_name = ")
                .push_text(pseudonym)
                .push(store.dialect().regroup);
            store.execute(update.push(" WHERE user_name = ").push_text(user))?;
        }
        for table in ["counter_cells", "usage_sealed", "usage_late"] {
            let mut update = Statement::new("UPDATE ");
            update
                .push(table)
                .push(" SET counter = replace(counter, ")
                .push_text(&old)
                .push(", ")
                .push_text(&new);
            store.execute(
                update
                    .push(") WHERE counter BETWEEN ")
                    .push_text(&old)
                    .push(" AND ")
                    .push_text(&format!("{old}~")),
            )?;
        }
        Ok(records)
    }
}
