//! Files of opening balances, which `tyr import` writes and `tyr limits opening-balance --from` books.
//!
//! A balance replaces the earlier one of its budget, so a file can be booked again after a failure.
//! Each row names the end of its period, which keeps last month's spend out of this month's budget.

use std::path::Path;

use gateway_admin::client::{AdminClient, AdminClientError};
use gateway_config::encoding;
use gateway_import::OpeningBalance;
use gateway_net::clock::SystemClock;
use http::Method;
use policy::{Clock, Timestamp};
use serde_json::{Value, json};

use super::node::{NodeClient, printable};
use super::{CommandError, print_error};

pub(super) fn write_file(path: &Path, balances: &[OpeningBalance]) -> Result<(), CommandError> {
    let write = || -> csv::Result<()> {
        let mut writer = csv::Writer::from_path(path)?;
        for balance in balances {
            writer.serialize(balance)?;
        }
        Ok(writer.flush()?)
    };
    write().map_err(|error| CommandError::not_written(path, error))
}

/// Sets the opening balance of one budget: spend that its counter has missed, such as spend at a previous
/// gateway. Without an amount, the node uses the recorded spend.
pub(super) fn book(
    client: &AdminClient<'_>,
    limit: &str,
    amount_usd: Option<&str>,
) -> Result<Value, AdminClientError> {
    let body = json!({"limit": limit, "amount_usd": amount_usd});
    client.send(Method::POST, "/api/limits/opening-balance", Some(&body))
}

/// Sets the opening balance in each row of a CSV file. A refused row does not stop the others.
pub(super) fn book_file(path: &Path, node: &NodeClient<'_>) -> Result<String, CommandError> {
    let rows = read_file(path).map_err(|error| {
        CommandError::RefusedFiles(vec![format!("{}: {error}", path.display())])
    })?;
    let mut booked = 0_usize;
    let mut ended = 0_usize;
    for (balance, until) in &rows {
        let limit = printable(&balance.limit);
        if until.is_some_and(|until| until <= SystemClock.now()) {
            print_error(&format!(
                "warning: {limit}: skipped, because its period has ended"
            ));
            ended += 1;
            continue;
        }
        match book(&node.api, &balance.limit, Some(&balance.amount_usd)) {
            Ok(_) => booked += 1,
            Err(
                error @ AdminClientError::Refused {
                    status: 400 | 403 | 404 | 409 | 422,
                    ..
                },
            ) => print_error(&format!("{limit}: {error}")),
            Err(error) => return Err(error.into()),
        }
    }
    let summary = format!("{booked} of {} opening balances are set", rows.len());
    if booked + ended < rows.len() {
        return Err(CommandError::CheckFailed(summary));
    }
    node.format(json!({"set": booked, "skipped": ended}), |_: Value| {
        format!("{summary}\n")
    })
}

#[derive(Debug, thiserror::Error)]
enum BalanceFileError {
    #[error(transparent)]
    Csv(#[from] csv::Error),
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Encoding(#[from] encoding::EncodingError),
    #[error("the first line must name the columns `limit` and `amount_usd`")]
    Header,
    #[error("`until` must be a day or a time in RFC 3339, not {0:?}")]
    Until(String),
}

/// Reads a CSV file of opening balances, each with the end of its period.
fn read_file(path: &Path) -> Result<Vec<(OpeningBalance, Option<Timestamp>)>, BalanceFileError> {
    let (header, records) = super::spreadsheet::read(&encoding::decode(&std::fs::read(path)?)?)?;
    if !header.is_empty() && !header.iter().any(|column| column == "limit") {
        return Err(BalanceFileError::Header);
    }
    let mut rows = Vec::new();
    for record in records {
        let balance: OpeningBalance = record.deserialize(Some(&header))?;
        let until = balance
            .until
            .as_deref()
            .map(|text| {
                Timestamp::from_time_or_date(text)
                    .ok_or_else(|| BalanceFileError::Until(text.to_owned()))
            })
            .transpose()?;
        rows.push((balance, until));
    }
    Ok(rows)
}
